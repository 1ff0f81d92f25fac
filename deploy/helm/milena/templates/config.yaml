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
    # Argo CD does not compare hooks, so it would not notice a change of their values.
    milena/jobs: {{ list .Values.rollingRestart .Values.topicsJob | toJson | sha256sum | quote }}
    {{- if include "milena.secured" . }}
    milena/security: "true"
    {{- end }}
data:
  server.properties: |
    {{- include "milena.properties" . | nindent 4 }}
  start: |
    {{- include "milena.start" . | nindent 4 }}
  {{- if include "milena.secured" . }}
  logins: |
    {{- .Files.Get "scripts/logins.sh" | trim | nindent 4 }}
  {{- end }}
