{{/* The names and addresses for which the certificate in tls.secret must be valid, as a JSON array. */}}
{{- define "ottla.certificateHosts" -}}
{{- $hosts := list (print "*." (include "ottla.domain" .)) }}
{{- $hosts = concat $hosts (include "ottla.serviceHosts" (list . "") | splitList ",") }}
{{- range $name, $_ := include "ottla.endpoints" . | fromYaml }}
  {{- $hosts = concat $hosts (include "ottla.serviceHosts" (list $ (print "-" $name)) | splitList ",") }}
{{- end }}
{{- if and (.Values.external).enabled (not .Values.external.tlsSecret) }}
  {{- $hosts = concat $hosts (include "ottla.externalHosts" . | fromJsonArray) }}
{{- end }}
{{- concat $hosts (.Values.tls.extraDNSNames | default list) | uniq | toJson }}
{{- end }}
