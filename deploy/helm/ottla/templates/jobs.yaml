{{- include "ottla.securityDefaults" . -}}
{{- $afterChanges := "post-install,post-upgrade,post-rollback" }}
{{- $connection := list "--bootstrap-server" (include "ottla.bootstrapServers" (list . 9092)) }}
{{- if (.Values.tls).enabled }}
  {{- $connection = list "--command-config" "/etc/ottla/client.properties" }}
{{- end }}

{{- if (.Values.auth).enabled }}
{{- /* A new password of a service's user counts as a loss of access, but rotation is what this job is for. */}}
{{- $args := list "apply" "/etc/ottla/users.yaml" "--execute" "--accept-loss" "--wait" "5m" "--command-config" "/etc/ottla/bootstrap.properties" }}
---
{{ include "ottla.job" (dict "root" . "name" "users" "hooks" $afterChanges "weight" 1 "args" $args) }}
{{- end }}

{{- if or (.Values.apply).resources (.Values.apply).configMap }}
{{- $apply := .Values.apply }}
{{- $args := list "apply" }}
{{- if $apply.resources }}
  {{- $args = append $args "/etc/ottla/resources.yaml" }}
{{- end }}
{{- if $apply.configMap }}
  {{- $args = append $args "/resources" }}
{{- end }}
{{- if (.Values.auth).enabled }}
  {{- /* Otherwise pruning could delete the chart's own users and ACLs. */}}
  {{- $args = append $args "/etc/ottla/users.yaml" }}
{{- end }}
{{- $args = concat $args (list "--execute" "--wait" "5m" "--secrets-dir" "/secrets") $connection }}
{{- range $name, $port := pick (include "ottla.endpoints" . | fromYaml) "connect" "registry" }}
  {{- $host := include "ottla.serviceHost" (list $ (print "-" $name)) }}
  {{- $args = concat $args (list (print "--" $name) (printf "%s://%s:%d" (include "ottla.scheme" $) $host (int $port))) }}
{{- end }}
{{- if $apply.acceptLoss }}
  {{- $args = append $args "--accept-loss" }}
{{- end }}
{{- range $apply.prune }}
  {{- $args = concat $args (list "--prune" .) }}
{{- end }}
---
{{ include "ottla.job" (dict
  "root" .
  "name" "apply"
  "hooks" $afterChanges
  "weight" 2
  "args" $args
  "configMap" $apply.configMap
  "secrets" $apply.secrets) }}
{{- end }}

{{- /* The job has no credentials for listeners that were secured through config. */}}
{{- $ownSecurity := include "ottla.ownSecurity" . }}
{{- $removed := untilStep (int .Values.replicas) (int (include "ottla.installed" . | fromYaml).brokers) 1 }}
{{- if and $removed (not $ownSecurity) (ne (toString .Values.drainOnScaleDown) "false") }}
{{- $args := concat (list "cluster" "drain") (toStrings $removed) (list "--execute") $connection }}
---
{{ include "ottla.job" (dict "root" . "name" "drain" "hooks" "pre-upgrade" "weight" 1 "args" $args) }}
{{- end }}
