{{/* The checks of milena.checkUpgrade, for the tools that render the chart without access to the cluster. */}}
{{- define "milena.check.labels" -}}
app.kubernetes.io/name: milena-check
app.kubernetes.io/instance: {{ include "milena.name" . | quote }}
{{- end }}

{{- define "milena.check.metadata" -}}
name: {{ include "milena.name" . }}-check
labels: {{- include "milena.check.labels" . | nindent 2 }}
annotations:
  argocd.argoproj.io/hook: PreSync
  helm.sh/hook: pre-upgrade,pre-rollback
  helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
{{- end }}

{{- if .Values.upgradeCheck.enabled }}
{{- $nodes := include "milena.name" . }}
{{- $properties := include "milena.properties" . }}
{{- $wanted := dict "name" $nodes "release" .Release.Name "chart" .Chart.Name "clusterId" (include "milena.clusterId" .) }}
{{- $_ := set $wanted "voters" (include "milena.option" (list "controller.quorum.voters" $properties)) }}
{{- $_ = set $wanted "directories" (include "milena.option" (list "log.dirs" $properties) | nospace | splitList ",") }}
{{- $_ = set $wanted "replicas" (int .Values.replicas) }}
{{- $_ = set $wanted "decommissioned" (.Values.decommissioned | default list) }}
{{- $_ = set $wanted "secured" (eq (include "milena.secured" .) "true") }}
{{- $_ = set $wanted "openListener" (include "milena.openListenerRefusal" .) }}
{{- $_ = set $wanted "size" (toString .Values.storage.size) }}
apiVersion: v1
kind: ServiceAccount
metadata: {{- include "milena.check.metadata" . | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {{- include "milena.check.metadata" . | nindent 2 }}
rules:
  - { apiGroups: [apps], resources: [statefulsets], verbs: [list] }
  - { apiGroups: [""], resources: [configmaps], resourceNames: [{{ $nodes }}], verbs: [list] }
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {{- include "milena.check.metadata" . | nindent 2 }}
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $nodes }}-check }
subjects:
  - { kind: ServiceAccount, name: {{ $nodes }}-check, namespace: {{ quote .Release.Namespace }} }
---
apiVersion: batch/v1
kind: Job
metadata: {{- include "milena.check.metadata" . | nindent 2 }}
    helm.sh/hook-weight: "1"
spec:
  backoffLimit: 0
  template:
    metadata: {{- include "milena.jobPodMetadata" (list $ (include "milena.check.labels" $)) | nindent 6 }}
    spec:
      {{- include "milena.pod" . | nindent 6 }}
      serviceAccountName: {{ $nodes }}-check
      restartPolicy: Never
      containers:
        - name: check
          {{- include "milena.container" . | nindent 10 }}
          command:
            - /bin/sh
            - -euc
            - |
              {{- include "milena.api" . | nindent 14 }}
              sets=$(api GET '/apis/apps/v1/namespaces/{{ .Release.Namespace }}/statefulsets?labelSelector=app.kubernetes.io/name%3Dmilena')
              maps=$(api GET '/api/v1/namespaces/{{ .Release.Namespace }}/configmaps?fieldSelector=metadata.name%3D{{ $nodes }}')
              problems=$(printf '%s %s' "$sets" "$maps" | jq --slurp --raw-output --argjson wanted "$WANTED" "$PROBLEMS")
              [ -z "$problems" ] || { printf '%s\n' "$problems" >&2; exit 1; }
          env:
            - { name: WANTED, value: {{ toJson $wanted | quote }} }
            - name: PROBLEMS
              value: |
                {{- .Files.Get "upgrade-check.jq" | trim | nindent 16 }}
          resources: {{ include "milena.jobResources" $ }}
{{- end }}
