{{- $name := include "milena.name" . -}}
# Gives each pod a stable name. The voters must find each other before any of them is ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-nodes
  labels:
    {{- include "milena.labels" . | nindent 4 }}
    app.kubernetes.io/component: nodes
  {{- with .Values.service.nodesAnnotations }}
  annotations: {{ toJson . }}
  {{- end }}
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
# The clients' bootstrap address. All pods may be unready while they serve, as with full disks, and Kafka clients retry a pod that
# does not respond. HTTP clients do not, so with their ports the Service follows the probe in scripts/ready.sh instead.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  labels: {{- include "milena.labels" . | nindent 4 }}
  {{- with .Values.service.annotations }}
  annotations: {{ toJson . }}
  {{- end }}
spec:
  {{- if not (include "milena.servesHttp" .) }}
  publishNotReadyAddresses: true
  {{- end }}
  selector: {{- include "milena.labels" . | nindent 4 }}
  ports:
    - { name: client, port: 9092 }
    {{- if .Values.registry.enabled }}
    - { name: registry, port: 8081 }
    {{- end }}
    {{- if .Values.httpProxy.enabled }}
    - { name: http-proxy, port: 8082 }
    {{- end }}
{{- $external := .Values.external }}
{{- if ($external).enabled }}
{{- with $external.bootstrap }}{{ if .enabled }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-external
  labels: {{- include "milena.labels" $ | nindent 4 }}
  annotations: {{ toJson (.annotations | default dict) }}
spec:
  type: {{ $external.type }}
  publishNotReadyAddresses: true
  {{- with $external.loadBalancerSourceRanges }}
  loadBalancerSourceRanges: {{ toJson . }}
  {{- end }}
  selector: {{- include "milena.labels" $ | nindent 4 }}
  ports:
    - name: external
      port: {{ int $external.port }}
      targetPort: 9095
      {{- if eq $external.type "NodePort" }}
      nodePort: {{ .nodePort | default (sub (int $external.firstNodePort) 1) | int }}
      {{- end }}
{{- end }}{{ end }}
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
