{{- /*
A load balancer for each broker is expensive, and a firewall must open all their addresses. With external.type=TLSRoute,
all brokers' names resolve to one gateway. Kafka's clients send the name that they connect to in the TLS handshake, and
the gateway passes the connection on to that broker's Service without decrypting it.
*/}}
{{- if and (.Values.external).enabled (eq .Values.external.type "TLSRoute") }}
{{- /* Helm may render this file first, and then the routes would fail with a less helpful error. */}}
{{- include "ottla.checkAddresses" . }}
{{- $name := include "ottla.name" . }}
{{- $external := .Values.external }}
{{- include "ottla.route" (dict "root" . "service" (print $name "-external") "host" $external.bootstrapHost) }}
{{- range $id := until (int .Values.replicas) }}
---
{{ include "ottla.route" (dict
  "root" $
  "service" (printf "%s-broker-%d" $name $id)
  "host" (include "ottla.externalHost" (list $ $id))) }}
{{- end }}
{{- with ($external.gateway).className }}
---
apiVersion: gateway.networking.k8s.io/v1
kind: Gateway
metadata:
  name: {{ $name }}
  labels: {{- include "ottla.labels" $ | nindent 4 }}
  {{- with ($external.gateway).annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  gatewayClassName: {{ quote . }}
  {{- with ($external.gateway).annotations }}
  infrastructure:
    annotations: {{- toYaml . | nindent 6 }}
  {{- end }}
  listeners:
    - name: kafka
      protocol: TLS
      port: {{ int $external.port }}
      tls: {mode: Passthrough}
{{- end }}
{{- end }}
