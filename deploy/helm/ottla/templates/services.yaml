{{- include "ottla.securityDefaults" . -}}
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
  {{- range $key, $value := pick $service "loadBalancerSourceRanges" "loadBalancerClass" "externalTrafficPolicy" }}
  {{- if $value }}
  {{ $key }}: {{ toJson $value }}
  {{- end }}
  {{- end }}
  {{- /* A console session, a REST consumer and a request to cancel a query must reach the client's earlier pod. */}}
  {{- $sticky := and (has $name (list "console" "rest" "sql")) (not $service.sessionAffinity) }}
  {{- /* The cloud provider of AWS creates no load balancer for a Service with an affinity. */}}
  {{- $onAWS := and (eq (toString $service.type) "LoadBalancer") (contains "-eks" $.Capabilities.KubeVersion.Version) }}
  sessionAffinity: {{ $service.sessionAffinity | default (and $sticky (not $onAWS) | ternary "ClientIP" "None") }}
  selector:
    {{- include "ottla.selector" $ | nindent 4 }}
    {{- if and $sticky $onAWS (eq $name "console") }}
    # Without an affinity, logins last only if one pod serves all requests.
    statefulset.kubernetes.io/pod-name: {{ include "ottla.name" $ }}-0
    {{- end }}
  ports:
    - {name: {{ $name }}, port: {{ $port }}, targetPort: {{ eq $name "console" | ternary "http" $name }}}
{{- end }}
