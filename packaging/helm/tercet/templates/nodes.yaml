{{- $name := include "tercet.name" . }}
{{- /* A pod has its node's name, such as aws-1. */}}
{{- $first := (first .Values.nodes | default dict).name | default "" }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  labels: {{- include "tercet.labels" . | nindent 4 }}
data:
  cluster.toml: {{ quote .Values.config }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ regexReplaceAll "-[0-9]+$" $first "" | quote }}
  labels: {{- include "tercet.labels" . | nindent 4 }}
spec:
  serviceName: {{ $name }}
  replicas: {{ if .Values.stopped }}0{{ else }}{{ len .Values.nodes }}{{ end }}
  ordinals: {start: {{ regexFind "[0-9]+$" $first | atoi }}}
  # No node of a new cloud is ready until all have started. Updates still take one pod at a time, so a release with new
  # rules needs `stopped`: its first pod would refuse the others, and never become ready.
  podManagementPolicy: Parallel
  minReadySeconds: 5
  selector:
    matchLabels: {{- include "tercet.selector" . | nindent 6 }}
  template:
    metadata:
      labels: {{- include "tercet.selector" . | nindent 8 }}
      annotations: {{ merge (dict "checksum/config" (sha256sum .Values.config)) .Values.podAnnotations | include "tercet.annotations" }}
    spec:
      {{- include "tercet.pod" . | nindent 6 }}
      {{- with .Values.priorityClassName }}
      priorityClassName: {{ quote . }}
      {{- end }}
      # Time to hand over the leadership, finish requests and flush the state.
      terminationGracePeriodSeconds: 60
      topologySpreadConstraints:
        {{- range list "topology.kubernetes.io/zone" "kubernetes.io/hostname" }}
        - topologyKey: {{ . }}
          maxSkew: 1
          whenUnsatisfiable: {{ $.Values.spread }}
          labelSelector:
            matchLabels: {{- include "tercet.selector" $ | nindent 14 }}
        {{- end }}
      initContainers:
        # Copies the node's keys to its volume, unless that has newer ones. The node itself never sees the Secret.
        - name: accept
          {{- include "tercet.container" . | nindent 10 }}
          {{- if .Values.restore }}
          args: [join, accept, --replace-state]
          stdin: true
          stdinOnce: true
          {{- else }}
          args: [join, accept, /secret/$(NODE).tar]
          {{- end }}
          env:
            - {name: NODE, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
          resources: {{ toJson .Values.resources }}
          volumeMounts:
            - {name: data, mountPath: /etc/tercet}
            - {name: config, mountPath: /etc/tercet/cluster.toml, subPath: cluster.toml, readOnly: true}
            - {name: secret, mountPath: /secret, readOnly: true}
        {{- with .Values.files }}
        # The kubelet never refreshes a file that is mounted with subPath, so the node reads them through links.
        - name: link-files
          {{- include "tercet.container" $ | nindent 10 }}
          command: [ln, -sf, {{ range $file, $_ := . }}{{ print "/files/" $file | quote }}, {{ end }}/etc/tercet/]
          resources: {{ toJson $.Values.resources }}
          volumeMounts:
            - {name: data, mountPath: /etc/tercet}
        {{- end }}
      containers:
        - name: tercetd
          {{- include "tercet.container" . | nindent 10 }}
          args: [run, --config, /etc/tercet/cluster.toml, --node, $(NODE), --client-port, "7200"]
          env:
            - {name: NODE, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            - {name: TERCET_LOG_FORMAT, value: {{ .Values.logFormat }}}
            {{- range .Values.env }}
            - {{ toJson . }}
            {{- end }}
          ports:
            - {name: peer, containerPort: 7100}
            - {name: client, containerPort: 7200}
          resources: {{ toJson .Values.resources }}
          startupProbe:
            httpGet: {scheme: HTTPS, path: /livez, port: client}
            periodSeconds: 2
            timeoutSeconds: 5
            failureThreshold: 900
          livenessProbe:
            httpGet: {scheme: HTTPS, path: /livez, port: client}
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {scheme: HTTPS, path: /readyz, port: client}
            periodSeconds: 3
            timeoutSeconds: 5
          volumeMounts:
            - {name: data, mountPath: /etc/tercet}
            - {name: config, mountPath: /etc/tercet/cluster.toml, subPath: cluster.toml, readOnly: true}
            {{- if .Values.files }}
            - {name: files, mountPath: /files, readOnly: true}
            {{- end }}
      volumes:
        - {name: config, configMap: {name: {{ $name }}}}
        - {name: secret, secret: {secretName: {{ quote .Values.secret }}, defaultMode: 288, optional: {{ .Values.restore }}}} # 0440
        {{- with .Values.files }}
        - name: files
          projected:
            defaultMode: 288
            sources:
              {{- range $file, $secret := . }}
              - secret: {name: {{ quote $secret }}, items: [{key: {{ quote $file }}, path: {{ quote $file }}}]}
              {{- end }}
        {{- end }}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec: {{- include "tercet.claim" .Values.storage | nindent 8 }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $name }}
  labels: {{- include "tercet.labels" . | nindent 4 }}
spec:
  maxUnavailable: 1
  # Otherwise a cloud without a ready node blocks every drain.
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels: {{- include "tercet.selector" . | nindent 6 }}
