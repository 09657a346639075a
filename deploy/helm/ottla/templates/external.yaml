{{- if (.Values.external).enabled }}
{{- $name := include "ottla.name" . }}
{{- $external := .Values.external }}
{{- include "ottla.externalService" (dict
  "root" .
  "name" (print $name "-external")
  "annotations" $external.bootstrapAnnotations
  "nodePort" (int $external.nodePort)) }}
{{- range $id := until (int .Values.replicas) }}
---
{{ include "ottla.externalService" (dict
  "root" $
  "name" (printf "%s-broker-%d" $name $id)
  "pod" (printf "%s-%d" $name $id)
  "annotations" ($external.brokerAnnotations | default dict | toJson | replace "{id}" (toString $id) | fromJson)
  "nodePort" (add $external.nodePort 1 $id)) }}
{{- end }}
{{- end }}
