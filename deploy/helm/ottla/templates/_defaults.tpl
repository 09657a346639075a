{{/*
Decides tls.enabled and auth.enabled where the values leave them open, and names the Secrets that the chart generates.
It changes .Values, and each template that reads those sections includes it first.
*/}}
{{- define "ottla.securityDefaults" -}}
{{- $auth := .Values.auth }}
{{- $tls := .Values.tls }}
{{- if and $auth $tls (not (hasKey $auth "decided")) }}
  {{- $_ := set $auth "decided" true }}
  {{- if kindIs "invalid" $auth.enabled }}
    {{- $isOpen := or (include "ottla.ownSecurity" .) (.Values.external).allowUnauthenticated }}
    {{- $_ := set $auth "enabled" (not $isOpen) }}
    {{- $_ := set $auth "byDefault" (not $isOpen) }}
  {{- end }}
  {{- if kindIs "invalid" $tls.enabled }}
    {{- $_ := set $tls "enabled" $auth.enabled }}
    {{- if and $auth.enabled (not $tls.secret) (not $tls.issuerRef) }}
      {{- $_ := set $tls "generated" true }}
      {{- $_ := set $tls "secret" (print (include "ottla.name" .) "-generated-tls") }}
    {{- end }}
  {{- end }}
  {{- if and $auth.enabled (not $auth.secret) }}
    {{- $_ := set $auth "generated" true }}
    {{- $_ := set $auth "secret" (print (include "ottla.name" .) "-generated-passwords") }}
  {{- end }}
{{- end }}
{{- end }}

{{/* It is not empty if config secures the listeners, for which the chart then has no credentials. */}}
{{- define "ottla.ownSecurity" -}}
{{- if hasKey (.Values.config | default dict) "listener.security.protocol.map" }}true{{ end }}
{{- end }}

{{/* The user as which Prometheus reads the metrics. It is empty if there is no ServiceMonitor, or it needs no login. */}}
{{- define "ottla.metricsUser" -}}
{{- $open := get (.Values.config | default dict) "ottla.security.open" | toString | nospace | splitList "," }}
{{- if and (.Values.auth).enabled (.Values.monitoring).serviceMonitor (not (has "metrics" $open)) }}metrics{{ end }}
{{- end }}
