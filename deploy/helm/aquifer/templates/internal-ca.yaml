{{- if not .Values.internalTls.existingSecret }}
{{- $name := printf "%s-internal-ca" (include "aquifer.name" .) }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}
  {{- include "aquifer.metadata" . | nindent 2 }}
type: kubernetes.io/tls
# A restarted pod with another CA could not reach the running pods, so the API server must reject a new CA.
immutable: true
data:
  {{- with lookup "v1" "Secret" .Release.Namespace $name }}
  {{- toYaml .data | nindent 2 }}
  {{- else }}
  {{- $ca := genCA "Aquifer internal CA" 36500 }}
  tls.crt: {{ b64enc $ca.Cert }}
  tls.key: {{ b64enc $ca.Key }}
  {{- end }}
{{- end }}
