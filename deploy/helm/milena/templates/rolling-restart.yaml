{{- define "milena.restart.labels" -}}
app.kubernetes.io/name: milena-restart
app.kubernetes.io/instance: {{ include "milena.name" . | quote }}
{{- end }}

{{- if include "milena.restarts" . }}
{{- $nodes := include "milena.name" . }}
{{- $name := printf "%s-restart" $nodes }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name }}
  labels: {{- include "milena.restart.labels" . | nindent 4 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $name }}
  labels: {{- include "milena.restart.labels" . | nindent 4 }}
rules:
  - { apiGroups: [apps], resources: [statefulsets], resourceNames: [{{ $nodes }}], verbs: [get] }
  - apiGroups: [""]
    resources: [pods]
    verbs: [get, delete]
    resourceNames:
      {{- range until (int .Values.replicas) }}
      - {{ $nodes }}-{{ . }}
      {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $name }}
  labels: {{- include "milena.restart.labels" . | nindent 4 }}
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }} }
subjects:
  - { kind: ServiceAccount, name: {{ $name }}, namespace: {{ quote .Release.Namespace }} }
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  labels: {{- include "milena.restart.labels" . | nindent 4 }}
data:
  pods: |
    {{- include "milena.api" . | nindent 4 }}
    {{- .Files.Get "scripts/pods.sh" | trim | nindent 4 }}
  delete-pod: |
    {{- .Files.Get "scripts/delete-pod.sh" | trim | nindent 4 }}
  restart: |
    {{- .Files.Get "scripts/restart.sh" | trim | nindent 4 }}
{{- end }}
