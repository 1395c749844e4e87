{{- $service := .Values.service }}
{{- $hosts := list }}
{{- range .Values.nodes }}{{ $hosts = append $hosts .host }}{{ end }}
{{- if and (eq $service.type "LoadBalancer") (lt (len (uniq $hosts)) (len $hosts)) (not $service.loadBalancerIP) (not $service.annotations) }}
{{- fail "the nodes share a host, but each Service would get its own address; set service.loadBalancerIP, service.annotations or service.type" }}
{{- end }}
# Raft within the cloud uses these names, and not the load balancer.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "tercet.name" . }}
  labels: {{- include "tercet.labels" . | nindent 4 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{- include "tercet.selector" . | nindent 4 }}
  ports:
    - {name: peer, port: 7100}
{{- range .Values.nodes }}
---
apiVersion: v1
kind: Service
metadata:
  name: tercet-{{ .name }}
  labels: {{- include "tercet.labels" $ | nindent 4 }}
  annotations: {{ toJson $service.annotations }}
spec:
  type: {{ $service.type }}
  {{- if eq $service.type "LoadBalancer" }}
  {{- with $service.loadBalancerIP }}
  loadBalancerIP: {{ quote . }}
  {{- end }}
  loadBalancerSourceRanges: {{ toJson $service.loadBalancerSourceRanges }}
  {{- end }}
  # A node that recovers becomes ready only through the other clouds, or a command of yours.
  publishNotReadyAddresses: true
  selector:
    {{- include "tercet.selector" $ | nindent 4 }}
    statefulset.kubernetes.io/pod-name: {{ .name }}
  ports:
    {{- range $plane, $port := dict "peer" .peerPort "client" .clientPort }}
    - name: {{ $plane }}
      port: {{ int $port }}
      targetPort: {{ $plane }}
      {{- if $service.nodePortOffset }}
      nodePort: {{ add $port $service.nodePortOffset }}
      {{- end }}
    {{- end }}
{{- end }}
