{{- /* One file per pod, so that no script has to derive a node's settings from its name. */ -}}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "ottla.name" . }}
  labels: {{- include "ottla.labels" . | nindent 4 }}
data:
  {{- range $id := until (int .Values.replicas) }}
  {{- $pod := printf "%s-%d" (include "ottla.name" $) $id }}
  {{ $pod }}.properties: |
    node.id={{ $id }}
    {{- if lt $id (int $.Values.controllers) }}
    process.roles=broker,controller
    listeners=BROKER://0.0.0.0:9092,CONTROLLER://0.0.0.0:9093
    {{- else }}
    process.roles=broker
    listeners=BROKER://0.0.0.0:9092
    {{- end }}
    advertised.listeners=BROKER://{{ $pod }}.{{ include "ottla.domain" $ }}:9092
    {{- include "ottla.properties" $ | trim | nindent 4 }}
  {{- end }}
