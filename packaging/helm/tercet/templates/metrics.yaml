{{- if .Values.metrics.enabled }}
{{- range .Values.nodes }}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: tercet-{{ .name }}
  labels: {{ merge (include "tercet.labels" $ | fromYaml) $.Values.metrics.labels | toJson }}
spec:
  selector:
    matchLabels:
      {{- include "tercet.selector" $ | nindent 6 }}
      statefulset.kubernetes.io/pod-name: {{ .name }}
  podMetricsEndpoints:
    - port: client
      scheme: https
      # The alerting rules and the Grafana dashboard expect these labels.
      relabelings:
        - {action: replace, targetLabel: job, replacement: tercet}
        - {action: replace, targetLabel: node_cloud, replacement: {{ quote $.Values.cloud }}}
      tlsConfig:
        # The certificate names the node's host, and not the pod's address.
        serverName: {{ quote .host }}
        ca: {secret: {name: {{ quote $.Values.secret }}, key: client-ca.pem}}
      {{- with $.Values.metrics.tokenSecret }}
      authorization: {credentials: {name: {{ quote . }}, key: token}}
      {{- end }}
{{- end }}
{{- end }}
