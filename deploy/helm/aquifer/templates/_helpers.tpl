{{- define "aquifer.name" -}}
{{- .Values.fullnameOverride | default (ternary .Release.Name (printf "%s-aquifer" .Release.Name) (contains "aquifer" .Release.Name)) -}}
{{- end }}

{{- define "aquifer.selector" -}}
app.kubernetes.io/name: aquifer
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{/* The namespace and the labels of every object. */}}
{{- define "aquifer.metadata" -}}
namespace: {{ .Release.Namespace | quote }}
labels:
  {{- include "aquifer.selector" . | nindent 2 }}
  app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
  app.kubernetes.io/managed-by: {{ .Release.Service }}
  helm.sh/chart: {{ printf "%s-%s" .Chart.Name .Chart.Version | replace "+" "_" }}
{{- end }}

{{/* The DNS domain of the pods. */}}
{{- define "aquifer.domain" -}}
{{ include "aquifer.name" . }}-headless.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{- define "aquifer.image" -}}
image: {{ printf "%s:%s" .Values.image.repository (.Values.image.tag | default .Chart.AppVersion) | quote }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
{{- end }}

{{- define "aquifer.protocol" -}}
{{ if .Values.sasl.existingSecret }}SASL_{{ end }}{{ if .Values.tls.existingSecret }}SSL{{ else }}PLAINTEXT{{ end }}
{{- end }}

{{/* Takes (list VALUES LISTENER). The result is empty unless the listener is known to require client certificates. */}}
{{- define "aquifer.requiresCertificate" -}}
{{- $values := index . 0 }}
{{- $option := printf "listener.name.%s.ssl.client.auth" (index . 1) }}
{{- /* The option without a prefix does not apply to SASL_SSL. */}}
{{- if not (or $values.sasl.existingSecret (hasKey $values.config $option) (hasKey $values.secretConfig $option)) }}
{{- $option = "ssl.client.auth" }}
{{- end }}
{{- if and $values.tls.existingSecret (eq (get $values.config $option | toString | trim | lower) "required") }}true{{ end }}
{{- end }}

{{/* Changes with every upgrade that can restart the pods. */}}
{{- define "aquifer.rolloutChecksum" -}}
{{ list .Chart.Version (include "aquifer.files" .) (omit .Values "replicas" "decommissioned" "disruptionBudget") | toJson | sha256sum }}
{{- end }}

{{/* Takes (list EXTERNAL-VALUES ID). An empty result stands for the address of the pod's Kubernetes node. */}}
{{- define "aquifer.externalHost" -}}
{{- $external := index . 0 }}{{ $id := index . 1 }}
{{- if $external.hosts }}{{ index $external.hosts $id }}{{ else }}{{ replace "{id}" (toString $id) $external.host }}{{ end }}
{{- end }}

{{/* Takes (list EXTERNAL-VALUES ID). */}}
{{- define "aquifer.externalPort" -}}
{{- $external := index . 0 }}
{{- if eq $external.type "NodePort" }}{{ add $external.firstNodePort (index . 1) }}{{ else }}{{ int $external.port }}{{ end }}
{{- end }}

{{/* The options that the chart derives from its values, one per line. configure.sh adds those of each pod. */}}
{{- define "aquifer.derivedOptions" -}}
{{- $controllers := list }}
{{- range until (int .Values.controllers) }}
{{- $controllers = append $controllers (printf "%s-%d.%s:9093" (include "aquifer.name" $) . (include "aquifer.domain" $)) }}
{{- end }}
{{- $protocol := include "aquifer.protocol" . -}}
controller.quorum.bootstrap.servers={{ join "," $controllers }}
listeners=CLIENT://:9092,CONTROLLER://:9093{{ if .Values.external.enabled }},EXTERNAL://:9094{{ end }}
listener.security.protocol.map=CLIENT:{{ $protocol }},CONTROLLER:SSL{{ if .Values.external.enabled }},EXTERNAL:{{ $protocol }}{{ end }}
listener.name.controller.ssl.keystore.location=/etc/aquifer/internal.pem
listener.name.controller.ssl.truststore.location=/etc/aquifer/internal-ca.pem
metadata.dir=/var/lib/aquifer/metadata
wal.dir=/var/lib/aquifer/wal
wal.mode={{ .Values.wal.mode }}
store.url={{ .Values.store.url }}
{{- with .Values.store.s3.endpoint }}
store.s3.endpoint={{ join "," . }}
{{- end }}
{{- if .Values.store.s3.caSecret }}
store.s3.ca.file=/etc/aquifer-secrets/store/ca.crt
{{- end }}
{{- if .Values.tls.existingSecret }}
ssl.keystore.type=PEM
ssl.keystore.location={{ include "aquifer.keystore" . }}
{{- include "aquifer.truststore" . }}
{{- end }}
{{- if .Values.tls.http }}
http.security.protocol=SSL
{{- end }}
{{- include "aquifer.complianceOptions" . }}
{{- end }}

{{/* The options of the values ldap, audit, crl and erasure that are not empty. */}}
{{- define "aquifer.complianceOptions" -}}
{{- $ldap := .Values.ldap }}{{ $audit := .Values.audit }}
{{- range $name, $value := dict
      "ldap.url" (join "," $ldap.urls)
      "ldap.schema" $ldap.schema
      "ldap.bind.dn" $ldap.bindDn
      "ldap.bind.password.file" (and $ldap.existingSecret "/etc/aquifer-secrets/ldap-bind/password")
      "ldap.user.base.dn" $ldap.userBaseDn
      "ldap.group.base.dn" $ldap.groupBaseDn
      "ldap.ssl.truststore.location" (and $ldap.caSecret "/etc/aquifer-secrets/ldap/ca.crt")
      "audit.log" $audit.file
      "audit.logins" $audit.logins
      "audit.access.topics" (join "," $audit.topics)
      "audit.on.failure" $audit.onFailure
      "ssl.crl.location" (and .Values.crl.existingSecret "/etc/aquifer-secrets/crl/crl.pem")
      "log.erase.max.delay.ms" (int64 .Values.erasure.maxDelayMs) }}
{{- if $value }}
{{ $name }}={{ toString $value | replace "\\" "\\\\" }}
{{- end }}
{{- end }}
{{- end }}

{{- define "aquifer.keystore" -}}
{{ if .Values.tls.keystoreKey }}/etc/aquifer-secrets/tls{{ else }}/etc/aquifer{{ end }}/keystore.pem
{{- end }}

{{- define "aquifer.truststore" -}}
{{- if and .Values.tls.existingSecret .Values.tls.caKey }}
ssl.truststore.type=PEM
ssl.truststore.location=/etc/aquifer-secrets/tls/ca.crt
{{- end }}
{{- end }}

{{/* The options that come from Secrets, as a map from the option to the Secret's name and key. */}}
{{- define "aquifer.secretOptions" -}}
{{- $options := deepCopy (.Values.secretConfig | default dict) }}
{{- with .Values.store.s3 }}{{ if .existingSecret }}
{{- $_ := set $options "store.s3.access.key" (dict "name" .existingSecret "key" .accessKeyKey) }}
{{- $_ := set $options "store.s3.secret.key" (dict "name" .existingSecret "key" .secretKeyKey) }}
{{- end }}{{ end }}
{{- with .Values.audit.existingSecret }}{{ $_ := set $options "audit.secret" (dict "name" . "key" "secret") }}{{ end }}
{{- toJson $options }}
{{- end }}

{{/* The options that all nodes share, one on each line. */}}
{{- define "aquifer.options" -}}
{{- $options := deepCopy (.Values.config | default dict) }}
{{- if .Values.sasl.existingSecret }}
{{- $options = merge $options (dict
      "sasl.enabled.mechanisms" (printf "SCRAM-SHA-256,SCRAM-SHA-512%s" (ternary ",PLAIN" "" (all .Values.ldap.urls .Values.tls.existingSecret)))
      "authorizer.class.name" "org.apache.kafka.metadata.authorizer.StandardAuthorizer") }}
{{- $_ := set $options "super.users" (list (printf "User:%s" .Values.sasl.admin) (get $options "super.users") | compact | join ";") }}
{{- end }}
{{- include "aquifer.derivedOptions" . }}
{{- /* toJson keeps large numbers out of scientific notation. */}}
{{- range $name, $value := $options }}
{{ $name }}={{ if kindIs "string" $value }}{{ $value | replace "\\" "\\\\" | replace "\n" "\\n" }}{{ else }}{{ toJson $value }}{{ end }}
{{- end }}
{{- end }}

{{/* The lines of aquifer.options that are stored in a Secret: secret options, also those of plug-ins, and URLs with a password. */}}
{{- define "aquifer.privateOptions" -}}
{{- $names := concat (.Files.Lines "files/secret-options.txt" | compact) (list "password" "secret") }}
{{- $pattern := printf `^[^=]*(%s)=|://[^/@\s]*:[^/@\s]+@` (join "|" $names | replace "." "\\.") }}
{{- range include "aquifer.options" . | splitList "\n" }}
{{- if regexMatch $pattern (replace "store.secondary." "store." .) }}{{ println . }}{{ end }}
{{- end }}
{{- end }}

{{/* The files of the ConfigMap that do not depend on the number of pods. */}}
{{- define "aquifer.files" -}}
{{- $private := include "aquifer.privateOptions" . | splitList "\n" -}}
aquifer.properties: |
  {{- range include "aquifer.options" . | splitList "\n" }}
  {{- if not (has . $private) }}{{ nindent 2 . }}{{ end }}
  {{- end }}
client.properties: |
  security.protocol={{ include "aquifer.protocol" . }}
  {{- include "aquifer.truststore" . | replace "\n" "\n  " }}
  {{- if or .Values.tls.clientSecret (include "aquifer.requiresCertificate" (list .Values "client")) }}
  ssl.keystore.type=PEM
  ssl.keystore.location={{ if .Values.tls.clientSecret }}/etc/aquifer/client.pem{{ else }}{{ include "aquifer.keystore" . }}{{ end }}
  {{- end }}
  {{- if .Values.sasl.existingSecret }}
  sasl.mechanism=SCRAM-SHA-512
  {{- end }}
{{- with .Values.racks.byNode }}
racks: |
  {{- range $node, $rack := . }}
  {{ $node }} {{ $rack }}
  {{- end }}
{{- end }}
{{ (.Files.Glob "files/*.sh").AsConfig }}
{{- end }}
