{{- if .Values.backup.enabled }}
{{- $name := print (include "tercet.name" .) "-backup" }}
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: {{ $name }}
  labels: {{- include "tercet.labels" . | nindent 4 }}
  annotations: {helm.sh/resource-policy: keep}
spec: {{- include "tercet.claim" (dict "size" .Values.backup.size "className" .Values.storage.className) | nindent 2 }}
---
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ $name }}
  labels: {{- include "tercet.labels" . | nindent 4 }}
spec:
  schedule: {{ quote .Values.backup.schedule }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 2
      # A pod that never starts would otherwise block all later backups.
      activeDeadlineSeconds: 7200
      template:
        spec:
          {{- include "tercet.pod" . | nindent 10 }}
          restartPolicy: Never
          containers:
            - name: backup
              {{- include "tercet.container" . | nindent 14 }}
              workingDir: /backups
              # A cloud's old backups are deleted only after a new one of that cloud.
              command:
                - sh
                - -c
                - |
                  name="$POLICY-`date -u +%Y-%m-%dT%H%M%S`.backup.age"
                  tercet backup create "$name" --policy "$POLICY" --every-cloud --timeout 10m; code=$?
                  for new in */"$name"; do
                    [ ! -f "$new" ] || find "${new%/*}" -maxdepth 1 -name "$POLICY-????-??-??T??????.backup.age" -mtime "+$KEEP_DAYS" -delete
                  done
                  exit $code
              env:
                - {name: POLICY, value: {{ quote .Values.backup.policy }}}
                - {name: KEEP_DAYS, value: {{ int .Values.backup.keepDays | quote }}}
                - {name: TERCET_CONTEXT, value: /access/backup.toml}
                - {name: TERCET_STATE_DIR, value: /backups/.state}
              resources: {requests: {cpu: 100m, memory: 256Mi}, limits: {memory: 256Mi}}
              volumeMounts:
                - {name: backups, mountPath: /backups}
                - {name: access, mountPath: /access, readOnly: true}
          volumes:
            - {name: backups, persistentVolumeClaim: {claimName: {{ $name }}}}
            - {name: access, secret: {secretName: {{ quote .Values.backup.secret }}, defaultMode: 288}} # 0440
{{- end }}
