{{- with (.Values.serviceAccount).annotations }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ include "milena.name" $ }}
  labels: {{- include "milena.labels" $ | nindent 4 }}
  annotations: {{- toYaml . | nindent 4 }}
{{- end }}
