{{- define "milena.topics.labels" -}}
app.kubernetes.io/name: milena-topics
app.kubernetes.io/instance: {{ include "milena.name" . | quote }}
{{- end }}

{{/* The file for `milena apply`, or nothing. */}}
{{- define "milena.topics.file" -}}
{{- $file := dict }}
{{- range $key, $value := dict "topics" .Values.topics "users" .Values.users "user_groups" .Values.userGroups "prune" .Values.prune }}
{{- if $value }}{{ $file = set $file $key $value }}{{ end }}
{{- end }}
{{- with $file }}{{ toPrettyJson . }}{{ end }}
{{- end }}

{{/* The restart Job has these too, because it applies the file if it fails. */}}
{{- define "milena.topics.mounts" -}}
- { name: topics, mountPath: /etc/milena-topics, readOnly: true }
{{- range $index, $secret := (.Values.topicsJob).passwordSecrets }}
- { name: passwords-{{ $index }}, mountPath: {{ printf "/etc/milena-passwords/%s" $secret | quote }}, readOnly: true }
{{- end }}
{{- end }}

{{- define "milena.topics.volumes" -}}
- name: topics
  configMap: { name: {{ include "milena.name" . }}-topics }
{{- range $index, $secret := (.Values.topicsJob).passwordSecrets }}
- name: passwords-{{ $index }}
  secret: { secretName: {{ quote $secret }} }
{{- end }}
{{- end }}

{{- if include "milena.topics.file" . }}
{{- $name := printf "%s-topics" (include "milena.name" .) }}
{{- $job := .Values.topicsJob | default dict }}
{{- $client := include "milena.clientSecret" (list . $job) }}
{{- $protocol := (include "milena.protocols" . | fromJson).client }}
{{- if and (ne $protocol "PLAINTEXT") (not $client) }}
{{- fail (printf "topics and users need topicsJob.clientSecret to connect with %s" $protocol) }}
{{- end }}
{{- $live := lookup "apps/v1" "StatefulSet" .Release.Namespace (include "milena.name" .) }}
{{- $addsBrokers := gt (int .Values.replicas) (dig "spec" "replicas" 0 $live | int) }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  labels: {{- include "milena.topics.labels" . | nindent 4 }}
data:
  topics.json: |
    {{- include "milena.topics.file" . | nindent 4 }}
  apply: |
    set -- --bootstrap-server {{ include "milena.bootstrapServers" . }}
        {{- if $client }} --command-config "${TOPICS_CLIENT:-/etc/milena-client}/client.properties"{{ end }}
    # Replicas are placed only on brokers that have started. After the deadline, `apply` reports what is wrong.
    began=$(date +%s)
    while :; do
        brokers=$(milena api-versions "$@" 2>/dev/null | grep -c '(id: ') || :
        if [ "$brokers" = 0 ]; then limit=240; else limit={{ ternary 240 20 $addsBrokers }}; fi
        [ "$brokers" -lt {{ int .Values.replicas }} ] && [ $(($(date +%s) - began)) -lt "${PATIENCE:-$limit}" ] || break
        sleep 2
    done
    exec milena apply /etc/milena-topics/topics.json "$@"{{ if $job.confirm }} --yes{{ end }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}
  labels: {{- include "milena.topics.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: post-install,post-upgrade
    # After the rolling restart, because a topic may need a new broker option.
    helm.sh/hook-weight: "1"
    helm.sh/hook-delete-policy: before-hook-creation
spec:
  backoffLimit: 1
  template:
    metadata:
      labels: {{- include "milena.topics.labels" . | nindent 8 }}
    spec:
      {{- include "milena.pod" . | nindent 6 }}
      automountServiceAccountToken: false
      restartPolicy: Never
      containers:
        - name: topics
          {{- include "milena.container" . | nindent 10 }}
          command: [/bin/sh, -eu, /etc/milena-topics/apply]
          resources:
            requests: { cpu: 50m, memory: 64Mi }
          volumeMounts:
            {{- include "milena.topics.mounts" . | nindent 12 }}
            {{- include "milena.caMount" . | indent 12 }}
            {{- if $client }}
            - { name: client, mountPath: /etc/milena-client, readOnly: true }
            {{- end }}
      volumes:
        {{- include "milena.topics.volumes" . | nindent 8 }}
        {{- include "milena.caVolume" . | indent 8 }}
        {{- with $client }}
        - name: client
          secret: { secretName: {{ quote . }} }
        {{- end }}
{{- end }}
