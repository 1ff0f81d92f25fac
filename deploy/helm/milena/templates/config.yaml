{{- include "milena.checkValues" . -}}
{{- include "milena.checkUpgrade" . -}}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "milena.name" . }}
  labels: {{- include "milena.labels" . | nindent 4 }}
  annotations:
    milena/replicas: {{ int .Values.replicas | quote }}
    milena/cluster-id: {{ include "milena.clusterId" . | quote }}
    {{- if .Values.security.enabled }}
    milena/security: "true"
    {{- end }}
data:
  server.properties: |
    {{- include "milena.properties" . | nindent 4 }}
  start: |
    {{- include "milena.start" . | nindent 4 }}
  {{- if .Values.security.enabled }}
  logins: |
    {{- .Files.Get "scripts/logins.sh" | trim | nindent 4 }}
  {{- end }}
