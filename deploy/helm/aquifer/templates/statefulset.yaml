{{- $name := include "aquifer.name" . }}
{{- $private := include "aquifer.privateOptions" . }}
{{- $scheme := ternary "HTTPS" "HTTP" .Values.tls.http }}
{{- $addresses := pick .Values.external "enabled" "type" "firstNodePort" "port" "host" "hosts" -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  {{- include "aquifer.metadata" . | nindent 2 }}
  annotations:
    aquifer/controllers: {{ .Values.controllers | quote }}
    aquifer/rollout: {{ include "aquifer.rolloutChecksum" . | quote }}
spec:
  replicas: {{ int .Values.replicas }}
  serviceName: {{ $name }}-headless
  # A new cluster is created only after all controllers have started.
  podManagementPolicy: Parallel
  minReadySeconds: {{ int .Values.minReadySeconds }}
  updateStrategy:
    type: {{ .Values.updateStrategy }}
  selector:
    matchLabels:
      {{- include "aquifer.selector" . | nindent 6 }}
  # The template must not depend on `replicas`, because scaling would then restart all pods.
  template:
    metadata:
      labels:
        {{- merge (include "aquifer.selector" . | fromYaml) .Values.podLabels | toYaml | nindent 8 }}
      annotations:
        checksum/config: {{ print (include "aquifer.files" .) $private (toJson $addresses) | sha256sum | quote }}
        kubectl.kubernetes.io/default-container: aquifer
        {{- with .Values.podAnnotations }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    spec:
      # The node's own time limits for a graceful shutdown add up to less than 240 s.
      terminationGracePeriodSeconds: {{ add .Values.safeToStopSeconds 240 }}
      automountServiceAccountToken: false
      # The variables of a Service named aquifer-config would be read as options.
      enableServiceLinks: false
      {{- range $key := list "serviceAccountName" "priorityClassName" "nodeSelector" "tolerations" }}
      {{- with get $.Values $key }}
      {{ $key }}: {{ toJson . }}
      {{- end }}
      {{- end }}
      {{- with .Values.image.pullSecrets }}
      imagePullSecrets:
        {{- range . }}
        - name: {{ quote . }}
        {{- end }}
      {{- end }}
      securityContext: {{ toJson .Values.podSecurityContext }}
      affinity:
        {{- with .Values.nodeAffinity }}
        nodeAffinity: {{ toJson . }}
        {{- end }}
        {{- $pods := dict "matchLabels" (include "aquifer.selector" . | fromYaml) }}
        {{- $term := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" $pods }}
        podAntiAffinity:
          {{- if eq .Values.antiAffinity "required" }}
          requiredDuringSchedulingIgnoredDuringExecution: [{{ toJson $term }}]
          {{- else }}
          preferredDuringSchedulingIgnoredDuringExecution: [{weight: 100, podAffinityTerm: {{ toJson $term }}}]
          {{- end }}
      {{- with .Values.racks.topologyKey }}
      topologySpreadConstraints:
        - topologyKey: {{ quote . }}
          maxSkew: 1
          whenUnsatisfiable: DoNotSchedule
          labelSelector: {{ toJson $pods }}
      {{- end }}
      initContainers:
        - name: configure
          {{- include "aquifer.image" . | nindent 10 }}
          command: [sh, /etc/aquifer-chart/configure.sh]
          env:
            - {name: POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            - {name: POD_IP, valueFrom: {fieldRef: {fieldPath: status.podIP}}}
            - {name: HOST_IP, valueFrom: {fieldRef: {fieldPath: status.hostIP}}}
            - {name: NODE_NAME, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}
            - {name: POD_DOMAIN, value: {{ include "aquifer.domain" . }}}
            - {name: CONTROLLERS, value: {{ .Values.controllers | quote }}}
            {{- if .Values.sasl.existingSecret }}
            - {name: SASL_ADMIN, value: {{ .Values.sasl.admin | quote }}}
            {{- end }}
          resources: {{ toJson .Values.resources }}
          securityContext: {{ toJson .Values.securityContext }}
          terminationMessagePolicy: FallbackToLogsOnError
          volumeMounts:
            - {name: chart, mountPath: /etc/aquifer-chart, readOnly: true}
            - {name: config, mountPath: /etc/aquifer}
            - {name: internal-tls, mountPath: /etc/aquifer-secrets/internal, readOnly: true}
            {{- if .Values.tls.existingSecret }}
            - {name: tls, mountPath: /etc/aquifer-secrets/tls, readOnly: true}
            {{- end }}
            {{- if .Values.sasl.existingSecret }}
            - {name: users, mountPath: /etc/aquifer-secrets/users, readOnly: true}
            {{- end }}
            {{- if $private }}
            - {name: private-options, mountPath: /etc/aquifer-secrets/options, readOnly: true}
            {{- end }}
            {{- if .Values.tls.clientSecret }}
            - {name: client-tls, mountPath: /etc/aquifer-secrets/client, readOnly: true}
            {{- end }}
      containers:
        - name: aquifer
          {{- include "aquifer.image" . | nindent 10 }}
          args: [serve, --config, /etc/aquifer/aquifer.properties]
          env:
            - {name: POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            - {name: CONTROLLERS, value: {{ .Values.controllers | quote }}}
            - {name: AQUIFER_COMMAND_CONFIG, value: /etc/aquifer/client.properties}
            {{- range $option, $secret := include "aquifer.secretOptions" . | fromJson }}
            - name: AQUIFER_CONFIG_{{ $option | replace "_" "__" | replace "-" "___" | replace "." "_" | upper }}
              valueFrom: {secretKeyRef: {{ toJson $secret }}}
            {{- end }}
            {{- with .Values.extraEnv }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          ports:
            - {name: kafka, containerPort: 9092}
            - {name: internal, containerPort: 9093}
            {{- if .Values.external.enabled }}
            - {name: external, containerPort: 9094}
            {{- end }}
            - {name: http, containerPort: 9644}
          # Only readiness depends on other nodes and on the object store. A restart would not shorten a wait for them.
          startupProbe:
            httpGet: {path: /livez, port: http, scheme: {{ $scheme }}}
            periodSeconds: 2
            timeoutSeconds: 5
            failureThreshold: 150
          livenessProbe:
            httpGet: {path: /livez, port: http, scheme: {{ $scheme }}}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: http, scheme: {{ $scheme }}}
            periodSeconds: 3
            timeoutSeconds: 3
            failureThreshold: 3
          {{- if .Values.safeToStopSeconds }}
          lifecycle:
            preStop:
              exec:
                command: [sh, /etc/aquifer-chart/pre-stop.sh, {{ int .Values.safeToStopSeconds | quote }}]
          {{- end }}
          resources: {{ toJson .Values.resources }}
          securityContext: {{ toJson .Values.securityContext }}
          terminationMessagePolicy: FallbackToLogsOnError
          volumeMounts:
            - {name: data, mountPath: /var/lib/aquifer}
            - {name: chart, mountPath: /etc/aquifer-chart, readOnly: true}
            - {name: config, mountPath: /etc/aquifer, readOnly: true}
            - {name: tmp, mountPath: /tmp}
            {{- if .Values.tls.existingSecret }}
            - {name: tls, mountPath: /etc/aquifer-secrets/tls, readOnly: true}
            {{- end }}
            {{- if .Values.store.s3.caSecret }}
            - {name: store-ca, mountPath: /etc/aquifer-secrets/store, readOnly: true}
            {{- end }}
            {{- if .Values.ldap.existingSecret }}
            - {name: ldap-bind, mountPath: /etc/aquifer-secrets/ldap-bind, readOnly: true}
            {{- end }}
            {{- if .Values.ldap.caSecret }}
            - {name: ldap-ca, mountPath: /etc/aquifer-secrets/ldap, readOnly: true}
            {{- end }}
            {{- if .Values.crl.existingSecret }}
            - {name: crl, mountPath: /etc/aquifer-secrets/crl, readOnly: true}
            {{- end }}
            {{- with .Values.extraVolumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
      # The mode 288 is 0440: root owns the files of a Secret, and the node reads them through fsGroup.
      volumes:
        - {name: chart, configMap: {name: {{ $name }}}}
        - {name: config, emptyDir: {medium: Memory, sizeLimit: 8Mi}}
        - {name: tmp, emptyDir: {sizeLimit: 1Gi}}
        - name: internal-tls
          secret:
            secretName: {{ .Values.internalTls.existingSecret | default (printf "%s-internal-ca" $name) | quote }}
            defaultMode: 288
        {{- with .Values.tls }}{{ if .existingSecret }}
        - name: tls
          secret:
            secretName: {{ quote .existingSecret }}
            defaultMode: 288
            items:
              {{- if .keystoreKey }}
              - {key: {{ quote .keystoreKey }}, path: keystore.pem}
              {{- else }}
              - {key: tls.crt, path: tls.crt}
              - {key: tls.key, path: tls.key}
              {{- end }}
              {{- with .caKey }}
              - {key: {{ quote . }}, path: ca.crt}
              {{- end }}
        {{- end }}{{ end }}
        {{- if $private }}
        - {name: private-options, secret: {secretName: {{ $name }}-private-options, defaultMode: 288}}
        {{- end }}
        {{- with .Values.tls.clientSecret }}
        - name: client-tls
          secret:
            secretName: {{ quote . }}
            defaultMode: 288
            items: [{key: tls.crt, path: tls.crt}, {key: tls.key, path: tls.key}]
        {{- end }}
        {{- with .Values.sasl.existingSecret }}
        - {name: users, secret: {secretName: {{ quote . }}, defaultMode: 288}}
        {{- end }}
        {{- with .Values.store.s3.caSecret }}
        - {name: store-ca, secret: {secretName: {{ quote . }}, items: [{key: ca.crt, path: ca.crt}]}}
        {{- end }}
        {{- with .Values.ldap.existingSecret }}
        - {name: ldap-bind, secret: {secretName: {{ quote . }}, defaultMode: 288, items: [{key: password, path: password}]}}
        {{- end }}
        {{- with .Values.ldap.caSecret }}
        - {name: ldap-ca, secret: {secretName: {{ quote . }}, items: [{key: ca.crt, path: ca.crt}]}}
        {{- end }}
        {{- with .Values.crl.existingSecret }}
        - {name: crl, secret: {secretName: {{ quote . }}, items: [{key: crl.pem, path: crl.pem}]}}
        {{- end }}
        {{- with .Values.extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.persistence.storageClass }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests:
            storage: {{ .Values.persistence.size }}
