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

{{- if include "milena.topics.file" . }}
{{- $name := printf "%s-topics" (include "milena.name" .) }}
{{- $job := .Values.topicsJob }}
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
        {{- if $client }} --command-config /etc/milena-topics-client/client.properties{{ end }}
    # Replicas are placed only on brokers that have started. After the deadline, `apply` reports what is wrong.
    began=$(date +%s)
    while :; do
        brokers=$(milena api-versions "$@" 2>/dev/null | grep -c '(id: ') || :
        if [ "$brokers" = 0 ]; then limit=240; else limit={{ ternary 240 20 $addsBrokers }}; fi
        [ "$brokers" -lt {{ int .Values.replicas }} ] && [ $(($(date +%s) - began)) -lt "${PATIENCE:-$limit}" ] || break
        sleep 2
    done
    file=/etc/milena-topics/topics.json
    # A rollback cannot remove the partitions that a later revision has added.
    if [ "${HOOK:-}" = post-rollback ]; then
        milena topics describe --output json "$@" >/dev/shm/live.json
        jq --slurpfile live /dev/shm/live.json 'reduce $live[0][] as $it (.;
            if (.topics[$it.topic].partitions | tonumber? // infinite) < $it.partition_count
            then .topics[$it.topic].partitions = $it.partition_count else . end)' $file >/dev/shm/topics.json
        file=/dev/shm/topics.json
    fi
    {{- if $job.confirm }}
    exec milena apply $file "$@" --yes
    {{- else }}
    milena apply $file "$@" || { echo "To confirm changes with --yes, upgrade with topicsJob.confirm=true."; exit 1; }
    {{- end }}
{{- end }}
