{{/* The host:port that a broker advertises outside Kubernetes. The argument is (list ROOT ID). */}}
{{- define "ottla.externalAddress" -}}
{{- $external := (index . 0).Values.external }}
{{- $id := index . 1 }}
{{- $port := int $external.port }}
{{- if eq $external.type "NodePort" }}
  {{- $port = add $external.nodePort 1 $id }}
{{- end }}
{{- /* The brackets are for IPv6; the node removes them from any address. */}}
{{- $host := "[${env:HOST_IP}]" }}
{{- if $external.addresses }}
  {{- $host = index $external.addresses $id }}
{{- else if $external.host }}
  {{- $host = replace "{id}" (toString $id) $external.host }}
{{- end }}
{{- regexMatch ":[0-9]+$" $host | ternary $host (printf "%s:%d" $host $port) }}
{{- end }}

{{/* A Service of the external listener. The argument is a dict of root, name, annotations, nodePort and, for one broker, pod. */}}
{{- define "ottla.externalService" -}}
{{- $external := .root.Values.external -}}
apiVersion: v1
kind: Service
metadata:
  name: {{ .name }}
  labels: {{- include "ottla.labels" .root | nindent 4 }}
  {{- with merge dict (.annotations | default dict) ($external.annotations | default dict) }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ $external.type }}
  {{- if ne $external.type "ClusterIP" }}
  externalTrafficPolicy: {{ $external.externalTrafficPolicy | default "Cluster" }}
  {{- end }}
  {{- with $external.loadBalancerClass }}
  loadBalancerClass: {{ quote . }}
  {{- end }}
  {{- with $external.loadBalancerSourceRanges }}
  loadBalancerSourceRanges: {{- toYaml . | nindent 4 }}
  {{- end }}
  {{- if .pod }}
  # A broker can lead partitions while its other replicas still catch up.
  publishNotReadyAddresses: true
  {{- end }}
  selector:
    {{- include "ottla.selector" .root | nindent 4 }}
    {{- with .pod }}
    statefulset.kubernetes.io/pod-name: {{ . }}
    {{- end }}
  ports:
    - name: external
      port: {{ int $external.port }}
      targetPort: external
      {{- if eq $external.type "NodePort" }}
      nodePort: {{ .nodePort }}
      {{- end }}
{{- end }}
