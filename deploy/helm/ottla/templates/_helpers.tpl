{{/* The name of the StatefulSet. Kubernetes appends 11 characters to it in a label of at most 63. */}}
{{- define "ottla.name" -}}
{{- ternary .Release.Name (printf "%s-ottla" .Release.Name) (contains "ottla" .Release.Name) | trunc 52 | trimSuffix "-" -}}
{{- end }}

{{- define "ottla.selector" -}}
app.kubernetes.io/name: ottla
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{- define "ottla.labels" -}}
{{ include "ottla.selector" . }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
helm.sh/chart: {{ .Chart.Name }}-{{ .Chart.Version }}
{{- end }}

{{/* The DNS domain of the pods, which the headless Service provides. */}}
{{- define "ottla.domain" -}}
{{ include "ottla.name" . }}-nodes.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{/* The properties that all nodes share. */}}
{{- define "ottla.properties" -}}
{{- $replicas := int .Values.replicas }}
{{- $controllers := int .Values.controllers }}
{{- if gt $controllers $replicas }}
  {{- fail (printf "controllers (%d) exceeds replicas (%d): every controller is one of the pods, so lower controllers or raise replicas" $controllers $replicas) }}
{{- end }}
{{- $voters := list }}
{{- range until $controllers }}
  {{- $voters = append $voters (printf "%d@%s-%d.%s:9093" . (include "ottla.name" $) . (include "ottla.domain" $)) }}
{{- end }}
{{- $factor := min 3 $replicas }}
{{- $minISR := max 1 (sub $factor 1) }}
{{- $fixed := dict
  "controller.quorum.voters" (join "," $voters)
  "controller.listener.names" "CONTROLLER"
  "log.dirs" "/data"
  "ottla.http.listener" "0.0.0.0:8080" }}
{{- $properties := dict
  "config.providers" "env,directory"
  "config.providers.env.class" "org.apache.kafka.common.config.provider.EnvVarConfigProvider"
  "config.providers.directory.class" "org.apache.kafka.common.config.provider.DirectoryConfigProvider"
  "inter.broker.listener.name" "BROKER"
  "listener.security.protocol.map" "BROKER:PLAINTEXT,CONTROLLER:PLAINTEXT"
  "default.replication.factor" $factor
  "min.insync.replicas" $minISR
  "offsets.topic.replication.factor" $factor
  "share.coordinator.state.topic.replication.factor" $factor
  "share.coordinator.state.topic.min.isr" $minISR
  "transaction.state.log.replication.factor" $factor
  "transaction.state.log.min.isr" $minISR }}
{{- range $key, $value := .Values.config }}
  {{- if or (hasKey $fixed $key) (has $key (list "node.id" "process.roles" "listeners" "advertised.listeners")) }}
    {{- fail (printf "config.%s cannot be set: the chart derives it from the pods, ports and volumes" $key) }}
  {{- end }}
  {{- if kindIs "map" $value }}
    {{- fail (printf "config.%s is a map, not a property: with --set, escape the dots of a name, as in 'config.log\\.retention\\.hours=72'" $key) }}
  {{- end }}
  {{- if and (kindIs "float64" $value) (or (gt $value 9007199254740991.0) (lt $value -9007199254740991.0)) }}
    {{- fail (printf "config.%s is too large for Helm to keep every digit: put the number in quotes" $key) }}
  {{- end }}
  {{- $_ := set $properties $key $value }}
{{- end }}
{{- range $key, $value := merge $properties $fixed }}
{{- /* Helm reads numbers as floats and would print 1073741824 with an exponent; toJson does not. */}}
{{ $key }}={{ kindIs "string" $value | ternary (toString $value) (toJson $value) | replace "\\" "\\\\" | replace "\n" "\\n" }}
{{- end }}
{{- end }}
