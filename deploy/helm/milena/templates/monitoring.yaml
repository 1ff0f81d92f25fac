{{- if .Values.alerts.enabled }}
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ include "milena.name" . }}
  labels: {{ merge (dict) (.Values.alerts.labels | default dict) (include "milena.labels" . | fromYaml) | toJson }}
spec: {{- .Files.Get "files/alerts.yml" | nindent 2 }}
{{- end }}
{{- if .Values.dashboard.enabled }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "milena.name" . }}-dashboard
  labels: {{ merge (dict) (.Values.dashboard.labels | default dict) (dict "grafana_dashboard" "1") (include "milena.labels" . | fromYaml) | toJson }}
data:
  milena.json: {{ .Files.Get "files/dashboard.json" | fromJson | toJson | quote }}
{{- end }}
