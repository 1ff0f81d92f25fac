{{/* Takes the root, the name, the hosts and the usages. */}}
{{- define "milena.certificate" -}}
{{- $names := include "milena.alternativeNames" .hosts | fromJson -}}
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: {{ .name }}
  labels: {{- include "milena.labels" .root | nindent 4 }}
spec:
  secretName: {{ .name }}-tls
  issuerRef: {{ toJson .root.Values.certificate.issuerRef }}
  # With client certificates, the principal is User:CN={{ .name }}.
  commonName: {{ .name }}
  dnsNames: {{- toYaml $names.dnsNames | nindent 4 }}
  {{- with $names.ipAddresses }}
  ipAddresses: {{ toJson . }}
  {{- end }}
  usages: [digital signature, key encipherment, {{ .usages }}]
  privateKey: { encoding: PKCS8 }
  additionalOutputFormats: [{ type: CombinedPEM }]
{{- end }}

{{- if include "milena.hasIssuer" . }}
{{- $name := include "milena.name" . }}
{{ include "milena.certificate" (dict "root" . "name" $name "hosts" (include "milena.nodeHosts" .) "usages" "server auth, client auth") }}
{{- if and (include "milena.secured" .) .Values.console.enabled }}
---
{{ include "milena.certificate" (dict "root" . "name" (print $name "-console") "hosts" (include "milena.consoleHosts" .) "usages" "server auth") }}
{{- end }}
{{- end }}
