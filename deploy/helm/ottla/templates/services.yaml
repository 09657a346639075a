# The bootstrap address for clients: any ready pod.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "ottla.name" . }}
  labels: {{- include "ottla.labels" . | nindent 4 }}
spec:
  selector: {{- include "ottla.selector" . | nindent 4 }}
  ports:
    - {name: broker, port: 9092, targetPort: broker}
---
# A DNS name for each pod. Nodes must reach each other before they can become ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "ottla.name" . }}-nodes
  labels:
    {{- include "ottla.labels" . | nindent 4 }}
    app.kubernetes.io/component: nodes
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{- include "ottla.selector" . | nindent 4 }}
  ports:
    - {name: broker, port: 9092, targetPort: broker}
    - {name: controller, port: 9093, targetPort: controller}
    - {name: http, port: 8080, targetPort: http}
    {{- if (.Values.auth).enabled }}
    - {name: replication, port: 9091, targetPort: replication}
    {{- end }}
{{- range $name, $port := include "ottla.endpoints" . | fromYaml }}
{{- $service := (index $.Values $name).service | default dict }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ include "ottla.name" $ }}-{{ $name }}
  labels: {{- include "ottla.labels" $ | nindent 4 }}
  {{- with $service.annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ $service.type | default "ClusterIP" }}
  {{- with $service.loadBalancerSourceRanges }}
  loadBalancerSourceRanges: {{- toYaml . | nindent 4 }}
  {{- end }}
  {{- if has $name (list "console" "sql") }}
  # A session of the console, and a request to cancel a query, must reach the pod that the client used before.
  sessionAffinity: ClientIP
  {{- end }}
  selector: {{- include "ottla.selector" $ | nindent 4 }}
  ports:
    - {name: {{ $name }}, port: {{ $port }}, targetPort: {{ eq $name "console" | ternary "http" $name }}}
{{- end }}
