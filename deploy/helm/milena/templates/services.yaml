{{- $name := include "milena.name" . -}}
# Gives each pod a stable name. The voters must find each other before any of them is ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-nodes
  labels:
    {{- include "milena.labels" . | nindent 4 }}
    app.kubernetes.io/component: nodes
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{- include "milena.labels" . | nindent 4 }}
  ports:
    - { name: client, port: 9092 }
    - { name: controller, port: 9093 }
    - { name: internal, port: 9094 }
    - { name: metrics, port: 9404 }
---
# The clients' bootstrap address. It omits unready pods, which may be on a lost host. Without a controller all are unready, and
# only the headless service reaches them.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  labels: {{- include "milena.labels" . | nindent 4 }}
spec:
  selector: {{- include "milena.labels" . | nindent 4 }}
  ports:
    - { name: client, port: 9092 }
    {{- if (.Values.registry).enabled }}
    - { name: registry, port: 8081 }
    {{- end }}
    {{- if (.Values.httpProxy).enabled }}
    - { name: http-proxy, port: 8082 }
    {{- end }}
{{- $external := .Values.external }}
{{- if ($external).enabled }}
{{- range $id := until (int .Values.replicas) }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-{{ $id }}-external
  labels: {{- include "milena.labels" $ | nindent 4 }}
  annotations: {{ toJson $external.annotations | replace "{id}" (toString $id) }}
spec:
  type: {{ $external.type }}
  publishNotReadyAddresses: true
  {{- with $external.loadBalancerSourceRanges }}
  loadBalancerSourceRanges: {{ toJson . }}
  {{- end }}
  selector:
    {{- include "milena.labels" $ | nindent 4 }}
    statefulset.kubernetes.io/pod-name: {{ $name }}-{{ $id }}
  ports:
    - name: external
      port: {{ int $external.port }}
      targetPort: 9095
      {{- if eq $external.type "NodePort" }}
      nodePort: {{ add (int $external.firstNodePort) $id }}
      {{- end }}
{{- end }}
{{- end }}
