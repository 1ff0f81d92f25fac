{{- define "milena.restart.labels" -}}
app.kubernetes.io/name: milena-restart
app.kubernetes.io/instance: {{ include "milena.name" . | quote }}
{{- end }}

{{- if include "milena.restarts" . }}
{{- $nodes := include "milena.name" . }}
{{- $name := printf "%s-restart" $nodes }}
{{- $restart := .Values.rollingRestart }}
{{- $client := include "milena.clientSecret" (list . $restart) }}
{{- $topicsClient := include "milena.clientSecret" (list . .Values.topicsJob) }}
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
{{- $appliesTopics := include "milena.topics.file" . }}
{{- range $suffix, $hook := dict "restart" "post-upgrade" "rollback" "post-rollback" }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $nodes }}-{{ $suffix }}
  labels:
    {{- include "milena.restart.labels" $ | nindent 4 }}
    milena/hook: {{ $hook }}
  annotations:
    helm.sh/hook: {{ $hook }}
    # The Job stays until its next run, for its log.
    helm.sh/hook-delete-policy: before-hook-creation
spec:
  # Another attempt skips the pods that are up to date, and stops no pod while the cluster cannot spare it.
  {{- include "milena.retries" $ | nindent 2 }}
  template:
    metadata: {{- include "milena.jobPodMetadata" (list $ (include "milena.restart.labels" $)) | nindent 6 }}
    spec:
      {{- include "milena.pod" $ | nindent 6 }}
      serviceAccountName: {{ $name }}
      restartPolicy: Never
      containers:
        - name: restart
          {{- include "milena.container" $ | nindent 10 }}
          command: [/bin/sh, -eu, /etc/milena/restart]
          env:
            - { name: NAME, value: {{ quote $nodes }} }
            - { name: NAMESPACE, value: {{ quote $.Release.Namespace }} }
            - { name: REPLICAS, value: {{ int $.Values.replicas | quote }} }
            - { name: TIMEOUT, value: {{ $restart.timeoutSeconds | default 600 | int | quote }} }
            - { name: KEEP_ENDPOINT, value: {{ include "milena.servesHttp" $ | quote }} }
            - { name: HOOK, value: {{ $hook }} }
            - { name: TOPICS_CLIENT, value: /etc/milena-topics-client }
            - name: CONNECTION
              value: --bootstrap-server {{ include "milena.bootstrapServers" $ }}{{ if $client }} --command-config /etc/milena-client/client.properties{{ end }}
            - name: ACCEPTED
              value: "{{ if $restart.allowDowntime }}--allow-downtime{{ end }}{{ if $restart.allowSecurityChange }} --allow-security-change{{ end }}"
          resources: {{ include "milena.jobResources" $ }}
          volumeMounts:
            - { name: scripts, mountPath: /etc/milena, readOnly: true }
            {{- include "milena.caMount" $ | indent 12 }}
            {{- if $client }}
            - { name: client, mountPath: /etc/milena-client, readOnly: true }
            {{- end }}
            {{- if $appliesTopics }}
            {{- include "milena.topics.mounts" $ | nindent 12 }}
            {{- if $topicsClient }}
            - { name: topics-client, mountPath: /etc/milena-topics-client, readOnly: true }
            {{- end }}
            {{- end }}
      volumes:
        - name: scripts
          configMap: { name: {{ $name }} }
        {{- include "milena.caVolume" $ | indent 8 }}
        {{- with $client }}
        - name: client
          secret: { secretName: {{ quote . }} }
        {{- end }}
        {{- if $appliesTopics }}
        {{- include "milena.topics.volumes" (list $ true) | nindent 8 }}
        {{- with $topicsClient }}
        - name: topics-client
          secret: { secretName: {{ quote . }} }
        {{- end }}
        {{- end }}
{{- end }}
{{- end }}
