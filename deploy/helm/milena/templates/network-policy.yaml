{{- if .Values.networkPolicy.enabled }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "milena.name" . }}
  labels: {{- include "milena.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels: {{- include "milena.labels" . | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - from:
        - podSelector:
            matchLabels: {{- include "milena.labels" . | nindent 14 }}
      ports:
        - { port: 9093 }
        - { port: 9094 }
    - ports:
        - { port: 1, endPort: 9092 }
        - { port: 9095, endPort: 65535 }
        # For the network plugins that ignore endPort.
        - { port: 8081 }
        - { port: 8082 }
        - { port: 9092 }
        - { port: 9404 }
{{- end }}
