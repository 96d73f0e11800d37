{{- with include "aquifer.privateOptions" . -}}
apiVersion: v1
kind: Secret
metadata:
  name: {{ include "aquifer.name" $ }}-private-options
  {{- include "aquifer.metadata" $ | nindent 2 }}
data:
  aquifer.properties: {{ b64enc . }}
{{- end }}
