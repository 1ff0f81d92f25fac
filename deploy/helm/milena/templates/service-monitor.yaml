{{- if .Values.serviceMonitor.enabled }}
{{- $endpoint := dict "port" "metrics" "scheme" (include "milena.metricsScheme" .) }}
{{- if and (include "milena.secured" .) (eq $endpoint.scheme "https") }}
{{- $ca := dict "secret" (dict "name" (print (include "milena.name" .) "-tls") "key" "ca.crt") }}
{{- $endpoint = set $endpoint "tlsConfig" (dict "ca" $ca "serverName" (include "milena.domain" .)) }}
{{- end }}
{{- if include "milena.guardsMetrics" . }}
{{- $secret := print (include "milena.name" .) "-metrics" }}
{{- $endpoint = set $endpoint "basicAuth" (dict "username" (dict "name" $secret "key" "username") "password" (dict "name" $secret "key" "password")) }}
{{- end }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ include "milena.name" . }}
  labels: {{ merge (dict) .Values.serviceMonitor.labels (include "milena.labels" . | fromYaml) | toJson }}
spec:
  selector:
    matchLabels:
      {{- include "milena.labels" . | nindent 6 }}
      app.kubernetes.io/component: nodes
  endpoints:
    - {{ merge (dict) .Values.serviceMonitor.endpoint $endpoint | toJson }}
{{- end }}
