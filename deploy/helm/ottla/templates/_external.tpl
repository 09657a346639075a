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

{{/* The host of that address. The argument is (list ROOT ID). */}}
{{- define "ottla.externalHost" -}}
{{- regexReplaceAll ":[0-9]+$" (include "ottla.externalAddress" .) "" | trimAll "[]" }}
{{- end }}

{{/* The hosts at which clients outside Kubernetes connect, as far as the values name them, as a JSON array. */}}
{{- define "ottla.externalHosts" -}}
{{- $hosts := compact (list .Values.external.bootstrapHost) }}
{{- if or .Values.external.host .Values.external.addresses }}
  {{- range until (int .Values.replicas) }}
    {{- $hosts = append $hosts (include "ottla.externalHost" (list $ .)) }}
  {{- end }}
{{- end }}
{{- toJson $hosts }}
{{- end }}

{{/* The TLSRoute from a host to a Service of the external listener. The argument is a dict of root, host and service. */}}
{{- define "ottla.route" -}}
{{- $external := .root.Values.external }}
{{- /* Before release 1.5 of the Gateway API, TLSRoute was experimental. */}}
{{- $versions := .root.Capabilities.APIVersions }}
{{- $version := "gateway.networking.k8s.io/v1" }}
{{- if and (not ($versions.Has (print $version "/TLSRoute"))) ($versions.Has (print $version "alpha2/TLSRoute")) }}
  {{- $version = print $version "alpha2" }}
{{- end -}}
apiVersion: {{ $version }}
kind: TLSRoute
metadata:
  name: {{ .service }}
  labels: {{- include "ottla.labels" .root | nindent 4 }}
spec:
  parentRefs:
    - name: {{ ($external.gateway).name | default (include "ottla.name" .root) | quote }}
      {{- with ($external.gateway).namespace }}
      namespace: {{ quote . }}
      {{- end }}
      {{- with ($external.gateway).sectionName }}
      sectionName: {{ quote . }}
      {{- end }}
  hostnames: [{{ quote .host }}]
  rules:
    - backendRefs: [{name: {{ .service }}, port: {{ int $external.port }}}]
{{- end }}

{{/* A Service of the external listener. The argument is a dict of root, name, annotations, nodePort and, for one broker, pod. */}}
{{- define "ottla.externalService" -}}
{{- $external := .root.Values.external }}
{{- $type := ternary "ClusterIP" $external.type (eq $external.type "TLSRoute") -}}
apiVersion: v1
kind: Service
metadata:
  name: {{ .name }}
  labels: {{- include "ottla.labels" .root | nindent 4 }}
  {{- with merge dict (.annotations | default dict) ($external.annotations | default dict) }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ $type }}
  {{- if ne $type "ClusterIP" }}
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
