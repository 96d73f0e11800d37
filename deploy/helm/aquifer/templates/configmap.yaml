{{- include "aquifer.validate" . -}}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "aquifer.name" . }}
  {{- include "aquifer.metadata" . | nindent 2 }}
data:
  {{- include "aquifer.files" . | nindent 2 }}
  {{- if .Values.external.enabled }}
  external: |
    {{- range $id := until (int .Values.replicas) }}
    {{- $broker := list $.Values.external $id }}
    {{ $id }} {{ include "aquifer.externalHost" $broker }}:{{ include "aquifer.externalPort" $broker }}
    {{- end }}
  {{- end }}
