{{- define "ottla.tlsSecret" -}}
{{ .Values.tls.secret | default (print (include "ottla.name" .) "-tls") }}
{{- end }}

{{- define "ottla.serviceAccount" -}}
{{- if (.Values.serviceAccount).name }}
  {{- .Values.serviceAccount.name }}
{{- else if (.Values.serviceAccount).create }}
  {{- include "ottla.name" . }}
{{- end }}
{{- end }}

{{/* The security protocol of the listeners inside Kubernetes. */}}
{{- define "ottla.protocol" -}}
{{ if (.Values.auth).enabled }}SASL_SSL{{ else if (.Values.tls).enabled }}SSL{{ else }}PLAINTEXT{{ end }}
{{- end }}

{{- define "ottla.protocolMap" -}}
{{- $protocol := include "ottla.protocol" . -}}
BROKER:{{ $protocol }},CONTROLLER:{{ $protocol }}
{{- if (.Values.auth).enabled -}}
  ,REPLICATION:{{ $protocol }}
{{- end }}
{{- if (.Values.external).enabled -}}
  ,EXTERNAL:{{ if and .Values.external.tlsSecret (eq $protocol "PLAINTEXT") }}SSL{{ else }}{{ $protocol }}{{ end }}
{{- end }}
{{- end }}

{{/* The users that log in with SCRAM, as a JSON array. */}}
{{- define "ottla.scramUsers" -}}
{{- $users := prepend (.Values.auth.users | default list) .Values.auth.admin }}
{{- range $name := include "ottla.embedded" . | fromJsonArray }}
  {{- $users = append $users (index $.Values $name).user }}
{{- end }}
{{- append $users (include "ottla.metricsUser" .) | compact | uniq | toJson }}
{{- end }}

{{/* A reference to the password of a user, for use between the quotes of a JAAS option. */}}
{{- define "ottla.password" -}}
{{ printf "${password:/run/ottla/passwords:%s}" . }}
{{- end }}

{{/* Declares the provider that ottla.password refers to. The argument is a file of ottla.propertiesFile. */}}
{{- define "ottla.addPasswordProvider" -}}
{{- $_ := set .lists "config.providers" (print (get .lists "config.providers") ",password") }}
{{- $_ := set .fixed "config.providers.password.class" "org.apache.kafka.common.config.provider.DirectoryConfigProvider" }}
{{- $_ := set .fixed "config.providers.password.param.allowed.paths" "/run/ottla/passwords" }}
{{- $_ := set .fixed "config.providers.password.param.ottla.escape" "jaas" }}
{{- end }}

{{/*
The JAAS configuration between nodes. They use PLAIN, whose users are in this configuration: SCRAM users
are in the cluster's metadata, which is empty at the first start.
*/}}
{{- define "ottla.nodeLogin" -}}
{{- $own := first .Values.auth.nodeUsers -}}
org.apache.kafka.common.security.plain.PlainLoginModule required username="{{ $own }}" password="{{ include "ottla.password" $own }}"
{{- range .Values.auth.nodeUsers }} user_{{ . }}="{{ include "ottla.password" . }}"{{ end }};
{{- end }}

{{/* Adds TLS, SASL and the authorizer to the file of a node. The argument is (list ROOT FILE). */}}
{{- define "ottla.addNodeSecurity" -}}
{{- $root := index . 0 }}
{{- $file := index . 1 }}
{{- $values := $root.Values }}
{{- $externalTLS := and ($values.external).enabled $values.external.tlsSecret }}
{{- if or ($values.tls).enabled $externalTLS }}
  {{- $_ := unset $file.defaults "listener.security.protocol.map" }}
  {{- $_ := set $file.fixed "listener.security.protocol.map" (include "ottla.protocolMap" $root) }}
  {{- /* After a broker has been removed, the renewed certificate lacks its external name. */}}
  {{- $_ := set $file.defaults "ssl.allow.san.changes" true }}
{{- end }}
{{- if ($values.tls).enabled }}
  {{- $_ := set $file.fixed "ssl.keystore.type" "PEM" }}
  {{- $_ := set $file.fixed "ssl.keystore.location" "/run/ottla/tls" }}
  {{- $_ := set $file.fixed "ssl.truststore.type" "PEM" }}
  {{- $_ := set $file.fixed "ssl.truststore.location" "/run/ottla/ca/ca.crt" }}
{{- end }}
{{- if $externalTLS }}
  {{- $_ := set $file.fixed "listener.name.external.ssl.keystore.type" "PEM" }}
  {{- $_ := set $file.fixed "listener.name.external.ssl.keystore.location" "/run/ottla/external-tls" }}
{{- end }}
{{- if ($values.auth).enabled }}
  {{- include "ottla.addPasswordProvider" $file }}
  {{- $_ := unset $file.defaults "inter.broker.listener.name" }}
  {{- $_ := set $file.fixed "inter.broker.listener.name" "REPLICATION" }}
  {{- $_ := set $file.defaults "sasl.enabled.mechanisms" "SCRAM-SHA-512,SCRAM-SHA-256" }}
  {{- $_ := set $file.fixed "sasl.mechanism.inter.broker.protocol" "PLAIN" }}
  {{- $_ := set $file.fixed "sasl.mechanism.controller.protocol" "PLAIN" }}
  {{- $_ := set $file.fixed "listener.name.controller.sasl.enabled.mechanisms" "PLAIN" }}
  {{- /* The job that sets the passwords uses this listener, and finds a changed one by logging in with it. */}}
  {{- $_ := set $file.fixed "listener.name.replication.sasl.enabled.mechanisms" "PLAIN,SCRAM-SHA-512,SCRAM-SHA-256" }}
  {{- range list "replication" "controller" }}
    {{- $_ := set $file.fixed (printf "listener.name.%s.plain.sasl.jaas.config" .) (include "ottla.nodeLogin" $root) }}
  {{- end }}
  {{- $_ := set $file.fixed "authorizer.class.name" "org.apache.kafka.metadata.authorizer.StandardAuthorizer" }}
  {{- with include "ottla.metricsUser" $root }}
    {{- $_ := set $file.defaults "ottla.metrics.users" (print "User:" .) }}
  {{- end }}
  {{- /* super.users is no ordinary list: its separator is a semicolon, and its names may have commas and spaces. */}}
  {{- $superUsers := list (get $file.config "super.users") }}
  {{- range append $values.auth.nodeUsers $values.auth.admin }}
    {{- $superUsers = append $superUsers (print "User:" .) }}
  {{- end }}
  {{- $_ := set $file "config" (omit $file.config "super.users") }}
  {{- $_ := set $file.fixed "super.users" (compact $superUsers | join ";") }}
{{- end }}
{{- end }}

{{/* Adds TLS and a user's credentials to the file of a client. The argument is (list ROOT FILE PREFIX USER). */}}
{{- define "ottla.addClientSecurity" -}}
{{- $root := index . 0 }}
{{- $file := index . 1 }}
{{- $prefix := index . 2 }}
{{- $user := index . 3 }}
{{- if ($root.Values.tls).enabled }}
  {{- $_ := set $file.fixed (print $prefix "security.protocol") (include "ottla.protocol" $root) }}
  {{- $_ := set $file.fixed (print $prefix "ssl.truststore.type") "PEM" }}
  {{- $_ := set $file.fixed (print $prefix "ssl.truststore.location") "/run/ottla/ca/ca.crt" }}
{{- end }}
{{- if ($root.Values.auth).enabled }}
  {{- include "ottla.addPasswordProvider" $file }}
  {{- $module := "org.apache.kafka.common.security.scram.ScramLoginModule" }}
  {{- $login := printf "%s required username=%q password=%q;" $module $user (include "ottla.password" $user) }}
  {{- $_ := set $file.fixed (print $prefix "sasl.mechanism") "SCRAM-SHA-512" }}
  {{- $_ := set $file.fixed (print $prefix "sasl.jaas.config") $login }}
{{- end }}
{{- end }}

{{/* The volumes that the files of clients refer to. They hold no private key. */}}
{{- define "ottla.clientVolumes" -}}
{{- if (.Values.tls).enabled }}
- name: ottla-ca
  secret:
    secretName: {{ .Values.tls.caSecret | default (include "ottla.tlsSecret" .) | quote }}
    items: [{key: ca.crt, path: ca.crt}]
{{- end }}
{{- if (.Values.auth).enabled }}
- name: ottla-passwords
  secret:
    secretName: {{ quote .Values.auth.secret }}
{{- end }}
{{- end }}

{{- define "ottla.clientMounts" -}}
{{- if (.Values.tls).enabled }}
- {name: ottla-ca, mountPath: /run/ottla/ca, readOnly: true}
{{- end }}
{{- if (.Values.auth).enabled }}
- {name: ottla-passwords, mountPath: /run/ottla/passwords, readOnly: true}
{{- end }}
{{- end }}

{{/* A file for ottla apply: the SCRAM users, and the rights of each service on its own internal resources. */}}
{{- define "ottla.usersFile" -}}
# This file alone does not let --prune delete users or ACLs.
x-ottla-supplement: true
users:
{{- range include "ottla.scramUsers" . | fromJsonArray }}
  - name: {{ quote . }}
    password: {file: /run/ottla/passwords/{{ . }}}
    {{- /* PostgreSQL's clients have only SCRAM-SHA-256. */}}
    mechanisms: [SCRAM-SHA-512, SCRAM-SHA-256]
{{- end }}
{{- if include "ottla.embedded" . | fromJsonArray }}
acls:
{{- end }}
{{- if (.Values.connect).enabled }}
{{- $principal := print "User:" .Values.connect.user | quote }}
  {{- range list "connect-configs" "connect-offsets" "connect-status" }}
  - {principal: {{ $principal }}, topic: {{ . }}, operations: [all]}
  {{- end }}
  - {principal: {{ $principal }}, group: connect-, pattern: prefixed, operations: [all]}
  - {principal: {{ $principal }}, transactionalId: connect-cluster-, pattern: prefixed, operations: [all]}
{{- end }}
{{- if (.Values.iceberg).enabled }}
{{- $principal := print "User:" .Values.connect.user | quote }}
  - {principal: {{ $principal }}, topic: __ottla_iceberg, operations: [all]}
  - {principal: {{ $principal }}, transactionalId: ottla-iceberg, operations: [all]}
{{- end }}
{{- if (.Values.registry).enabled }}
{{- $principal := print "User:" .Values.registry.user | quote }}
  - {principal: {{ $principal }}, topic: _schemas, operations: [all]}
  - {principal: {{ $principal }}, topic: __ottla_registry_ids-_schemas, operations: [all]}
  - {principal: {{ $principal }}, transactionalId: ottla-registry-_schemas, operations: [all]}
{{- end }}
{{- if (.Values.sql).enabled }}
{{- $principal := print "User:" .Values.sql.user | quote }}
  {{- range list "topic" "group" "transactionalId" }}
  - {principal: {{ $principal }}, {{ . }}: _ottla_sql, pattern: prefixed, operations: [all]}
  {{- end }}
{{- end }}
{{- end }}
