{{/* The rules that values.schema.json cannot express. */}}
{{- define "aquifer.validate" -}}
{{- $name := include "aquifer.name" . }}
{{- if not (regexMatch "^[a-z]([a-z0-9-]{0,48}[a-z0-9])?$" $name) }}
{{- fail (printf "the name '%s' must start with a letter, and have at most 50 letters, digits and dashes: set fullnameOverride" $name) }}
{{- end }}
{{- include "aquifer.validateSize" . }}
{{- include "aquifer.validateUpgrade" . }}
{{- include "aquifer.validateStore" . }}
{{- include "aquifer.validateListeners" . }}
{{- include "aquifer.validateCompliance" . }}
{{- include "aquifer.validateOptions" . }}
{{- end }}

{{- define "aquifer.validateSize" -}}
{{- $replicas := int .Values.replicas }}
{{- if lt $replicas (int .Values.controllers) }}
{{- fail (printf "replicas (%d) must be at least controllers (%d); for a single pod, set controllers=1 and wal.mode=local" $replicas (int .Values.controllers)) }}
{{- end }}
{{- $copies := get .Values.config "wal.min.copies" | default 2 | int }}
{{- if and (hasPrefix "mirror" .Values.wal.mode) (lt $replicas $copies) }}
{{- fail (printf "wal.mode=%s needs at least %d replicas; for a single pod, set wal.mode=local" .Values.wal.mode $copies) }}
{{- end }}
{{- range .Values.decommissioned }}
{{- if lt (int .) $replicas }}
{{- fail (printf "node %d is listed in decommissioned, but replicas is %d: lower replicas, or run 'aquifer node resume %d' and remove the id from the list" (int .) $replicas (int .)) }}
{{- end }}
{{- end }}
{{- end }}

{{/* `lookup` finds nothing under `helm template`, which therefore skips these rules. */}}
{{- define "aquifer.validateUpgrade" -}}
{{- $name := include "aquifer.name" . }}
{{- with lookup "apps/v1" "StatefulSet" .Release.Namespace $name }}
{{- $controllers := dig "metadata" "annotations" "aquifer/controllers" $.Values.controllers . | int }}
{{- if ne $controllers (int $.Values.controllers) }}
{{- fail (printf "controllers cannot change after the installation: set it to %d again" $controllers) }}
{{- end }}
{{- range untilStep (int $.Values.replicas) (int .spec.replicas) 1 }}
{{- if not (has (toString .) (toStrings $.Values.decommissioned)) }}
{{- fail (printf "this upgrade would delete node %d: first run 'kubectl exec -n %s %s-0 -- aquifer node decommission %d', and then add the id to the value decommissioned" . $.Release.Namespace $name .) }}
{{- end }}
{{- end }}
{{- $restarts := ne (dig "metadata" "annotations" "aquifer/rollout" "" .) (include "aquifer.rolloutChecksum" $) }}
{{- /* The upgrade of a healthy cluster needs no permission to read pods. currentReplicas omits terminating pods. */}}
{{- $healthy := min (dig "status" "readyReplicas" 0 .) (dig "status" "currentReplicas" 0 .) }}
{{- if and $restarts (lt $healthy (int64 .spec.replicas)) (eq $.Values.updateStrategy "RollingUpdate") }}
{{- include "aquifer.validateRollout" $ }}
{{- end }}
{{- end }}
{{- end }}

{{/* Kubernetes replaces Parallel pods from the highest number down, without checking the pods with lower numbers. */}}
{{- define "aquifer.validateRollout" -}}
{{- $unavailable := "" }}
{{- range until (int .Values.replicas) }}
{{- $name := printf "%s-%d" (include "aquifer.name" $) . }}
{{- $pod := lookup "v1" "Pod" $.Release.Namespace $name }}
{{- $ready := false }}
{{- range dig "status" "conditions" list $pod }}
{{- if and (eq .type "Ready") (eq .status "True") (not $pod.metadata.deletionTimestamp) }}{{ $ready = true }}{{ end }}
{{- end }}
{{- if not $ready }}
{{- $unavailable = $name }}
{{- else if $unavailable }}
{{- fail (printf "this upgrade would restart %s while %s is not ready, which can make the cluster unavailable: repair that pod first, or set updateStrategy=OnDelete and delete the pods yourself, starting with that pod" $name $unavailable) }}
{{- end }}
{{- end }}
{{- end }}

{{- define "aquifer.validateStore" -}}
{{- $url := .Values.store.url }}
{{- if not (regexMatch "^(s3://|hdfs://|file:///)\\S+$" $url) }}
{{- fail "set store.url to the object store: s3://BUCKET/PREFIX, hdfs://NAMESERVICE/PATH or file:///PATH" }}
{{- end }}
{{- with .Values.store.s3 }}
{{- if and (or .endpoint .existingSecret .caSecret) (not (hasPrefix "s3://" $url)) (not (hasKey $.Values.config "store.secondary.url")) }}
{{- fail "store.s3 has no effect, because store.url does not start with s3://" }}
{{- end }}
{{- end }}
{{- if hasPrefix "file://" $url }}
{{- $mounted := and (eq (int .Values.replicas) 1) (hasPrefix "file:///var/lib/aquifer/" $url) }}
{{- range .Values.extraVolumeMounts }}
{{- $mounted = or $mounted (hasPrefix (printf "file://%s/" (trimSuffix "/" .mountPath)) (printf "%s/" $url)) }}
{{- end }}
{{- if not $mounted }}
{{- fail (printf "store.url=%s must be on a volume that all pods share: add the volume to extraVolumes and extraVolumeMounts; only a single pod can use file:///var/lib/aquifer/store" $url) }}
{{- end }}
{{- end }}
{{- end }}

{{- define "aquifer.validateListeners" -}}
{{- $replicas := int .Values.replicas }}
{{- if and (or .Values.tls.http .Values.tls.keystoreKey .Values.tls.clientSecret) (not .Values.tls.existingSecret) }}
{{- fail "tls.http, tls.keystoreKey and tls.clientSecret need tls.existingSecret" }}
{{- end }}
{{- /* An exception from mutual TLS for the external listener is deliberate, so it only causes a warning in the notes. */}}
{{- $mutualTls := and .Values.tls.existingSecret (eq (get .Values.config "ssl.client.auth" | toString) "required") }}
{{- with .Values.external }}
{{- if not .enabled }}
{{- if or .host .hosts .annotations .sourceRanges (ne .type "NodePort") }}
{{- fail "the values under external have no effect: set external.enabled=true, or remove them" }}
{{- end }}
{{- else if not (or $.Values.sasl.existingSecret .allowUnauthenticated $mutualTls (include "aquifer.requiresCertificate" (list $.Values "external"))) }}
{{- fail "the external listener would accept every client: set sasl.existingSecret, or tls.existingSecret with ssl.client.auth=required for that listener, or external.allowUnauthenticated=true" }}
{{- else if and .host .hosts }}
{{- fail "set only one of external.host and external.hosts" }}
{{- else if and .hosts (lt (len .hosts) $replicas) }}
{{- fail (printf "external.hosts has %d entries, but needs one for each of the %d replicas" (len .hosts) $replicas) }}
{{- else if eq .type "LoadBalancer" }}
{{- if not (or (contains "{id}" .host) (ge (len (uniq .hosts)) $replicas) (and .host (eq $replicas 1))) }}
{{- fail "every load balancer needs its own address: set external.host to a pattern such as kafka-{id}.example.com, or list the addresses in external.hosts" }}
{{- end }}
{{- else if .sourceRanges }}
{{- fail "external.sourceRanges needs external.type=LoadBalancer" }}
{{- end }}
{{- end }}
{{- end }}

{{- define "aquifer.validateCompliance" -}}
{{- with .Values.ldap }}
{{- if and (compact (values .)) (not (all .urls .bindDn .userBaseDn .existingSecret $.Values.sasl.existingSecret)) }}
{{- fail "a directory needs ldap.urls, ldap.bindDn, ldap.userBaseDn, ldap.existingSecret and sasl.existingSecret" }}
{{- end }}
{{- end }}
{{- if and (compact (values .Values.audit)) (not .Values.audit.file) }}
{{- fail "the values under audit have no effect: set audit.file, for example to /var/lib/aquifer/audit.log" }}
{{- end }}
{{- with .Values.audit.file }}
{{- $mounted := eq (dir .) "/var/lib/aquifer" }}
{{- range $.Values.extraVolumeMounts }}{{ $mounted = or $mounted (eq (clean .mountPath) (dir $.Values.audit.file)) }}{{ end }}
{{- if not $mounted }}
{{- fail "audit.file must be directly in /var/lib/aquifer, or in a directory of extraVolumeMounts" }}
{{- end }}
{{- end }}
{{- if and (eq .Values.audit.onFailure "reject") (not .Values.audit.topics) }}
{{- fail "audit.onFailure=reject needs audit.topics" }}
{{- end }}
{{- if and .Values.erasure.maxDelayMs (lt (int64 .Values.erasure.maxDelayMs) 60000) }}
{{- fail "erasure.maxDelayMs must be 0, or at least 60000" }}
{{- end }}
{{- end }}

{{- define "aquifer.validateOptions" -}}
{{- $managed := list "node.id" "broker.id" "process.roles" "advertised.listeners" "http.listen" "http.security.protocol" "controller.listener.names" "controller.quorum.voters" }}
{{- range splitList "\n" (include "aquifer.derivedOptions" .) }}
{{- $managed = append $managed (splitList "=" . | first) }}
{{- end }}
{{- if .Values.racks.byNode }}{{ $managed = append $managed "broker.rack" }}{{ end }}
{{- if .Values.sasl.existingSecret }}{{ $managed = append $managed "cluster.first.users" }}{{ end }}
{{- if .Values.store.s3.existingSecret }}{{ $managed = concat $managed (list "store.s3.access.key" "store.s3.secret.key") }}{{ end }}
{{- if .Values.ldap.existingSecret }}{{ $managed = append $managed "ldap.bind.password" }}{{ end }}
{{- if .Values.audit.existingSecret }}{{ $managed = append $managed "audit.secret" }}{{ end }}
{{- range concat (keys .Values.config) (keys .Values.secretConfig) }}
{{- if has . $managed }}
{{- fail (printf "the chart sets the option %s itself: remove it from config and secretConfig, and use the chart's values" .) }}
{{- end }}
{{- end }}
{{- range $name, $value := .Values.config }}
{{- if hasKey $.Values.secretConfig $name }}
{{- fail (printf "the option %s is set in both config and secretConfig: remove one of them" $name) }}
{{- end }}
{{- if and (regexMatch "(password|secret|secret\\.key|keystore\\.key|first\\.users)$" $name) (not (contains "${" (toString $value))) }}
{{- fail (printf "the option %s is a secret, which does not belong in the chart's values: use secretConfig" $name) }}
{{- end }}
{{- end }}
{{- end }}
