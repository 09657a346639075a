{{- include "ottla.securityDefaults" . -}}
{{- include "ottla.check" . }}
{{- /* One file per pod, so that no script has to derive a node's settings from its name. */ -}}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "ottla.name" . }}
  labels: {{- include "ottla.labels" . | nindent 4 }}
data:
  {{- $shared := include "ottla.properties" . | trim }}
  {{- range $id := until (int .Values.replicas) }}
  {{- $pod := printf "%s-%d" (include "ottla.name" $) $id }}
  {{- $host := printf "%s.%s" $pod (include "ottla.domain" $) }}
  {{- $roles := list "broker" }}
  {{- $listeners := list "BROKER://0.0.0.0:9092" }}
  {{- $advertised := list (printf "BROKER://%s:9092" $host) }}
  {{- if lt $id (int $.Values.controllers) }}
    {{- $roles = append $roles "controller" }}
    {{- $listeners = append $listeners "CONTROLLER://0.0.0.0:9093" }}
  {{- end }}
  {{- if ($.Values.auth).enabled }}
    {{- $listeners = append $listeners "REPLICATION://0.0.0.0:9091" }}
    {{- $advertised = append $advertised (printf "REPLICATION://%s:9091" $host) }}
  {{- end }}
  {{- if ($.Values.external).enabled }}
    {{- $listeners = append $listeners "EXTERNAL://0.0.0.0:9094" }}
    {{- $advertised = append $advertised (print "EXTERNAL://" (include "ottla.externalAddress" (list $ $id))) }}
  {{- end }}
  {{ $pod }}.properties: |
    node.id={{ $id }}
    process.roles={{ join "," $roles }}
    listeners={{ join "," $listeners }}
    advertised.listeners={{ join "," $advertised }}
    {{- $shared | nindent 4 }}
  {{- end }}
  {{- range $name := include "ottla.embedded" . | fromJsonArray }}
  {{ $name }}.properties: |
    {{- include (printf "ottla.%sProperties" $name) $ | trim | nindent 4 }}
  {{- end }}
  {{- if (.Values.rest).enabled }}
  rest.properties: |
    {{- include "ottla.restProperties" . | trim | nindent 4 }}
  {{- end }}
  {{- if (.Values.tls).enabled }}
  client.properties: |
    {{- include "ottla.clientProperties" . | trim | nindent 4 }}
  {{- end }}
  {{- if (.Values.auth).enabled }}
  bootstrap.properties: |
    {{- include "ottla.bootstrapProperties" . | trim | nindent 4 }}
  users.yaml: |
    {{- include "ottla.usersFile" . | nindent 4 }}
  {{- end }}
  {{- with (.Values.apply).resources }}
  {{- if kindIs "string" . }}
  resources.yaml: {{ toJson . }}
  {{- else }}
  resources.yaml: |
    {{- toYaml . | nindent 4 }}
  {{- end }}
  {{- end }}
