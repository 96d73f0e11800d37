{{- $name := include "aquifer.name" . -}}
# The pods' DNS names. Nodes become ready only after they have found each other through these names.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-headless
  {{- include "aquifer.metadata" . | nindent 2 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    {{- include "aquifer.selector" . | nindent 4 }}
  ports:
    - {name: kafka, port: 9092, targetPort: kafka}
    - {name: internal, port: 9093, targetPort: internal}
    - {name: http, port: 9644, targetPort: http}
---
# The bootstrap address for clients in Kubernetes.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  {{- include "aquifer.metadata" . | nindent 2 }}
spec:
  selector:
    {{- include "aquifer.selector" . | nindent 4 }}
  ports:
    - {name: kafka, port: 9092, targetPort: kafka}
{{- if .Values.external.enabled }}
{{- $external := .Values.external }}
{{- range $id := until (int .Values.replicas) }}
{{- $broker := list $external $id }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-external-{{ $id }}
  {{- include "aquifer.metadata" $ | nindent 2 }}
  {{- with $external.annotations }}
  annotations:
    {{- range $key, $value := . }}
    {{ $key | quote }}: {{ $value | replace "{id}" (toString $id) | replace "{host}" (include "aquifer.externalHost" $broker) | quote }}
    {{- end }}
  {{- end }}
spec:
  type: {{ $external.type }}
  externalTrafficPolicy: {{ $external.trafficPolicy }}
  # A broker that is shutting down, or cannot accept writes, still serves its clients.
  publishNotReadyAddresses: true
  {{- with $external.sourceRanges }}
  loadBalancerSourceRanges: {{ toJson . }}
  {{- end }}
  selector:
    {{- include "aquifer.selector" $ | nindent 4 }}
    statefulset.kubernetes.io/pod-name: {{ $name }}-{{ $id }}
  ports:
    - name: kafka
      port: {{ int $external.port }}
      targetPort: external
      {{- if eq $external.type "NodePort" }}
      nodePort: {{ include "aquifer.externalPort" $broker }}
      {{- end }}
{{- end }}
{{- end }}
