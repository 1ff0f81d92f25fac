{{- define "milena.name" -}}
{{ .Values.fullnameOverride | default .Release.Name }}
{{- end }}

{{/* Selects the nodes. */}}
{{- define "milena.labels" -}}
app.kubernetes.io/name: milena
app.kubernetes.io/instance: {{ include "milena.name" . | quote }}
{{- end }}

{{- define "milena.domain" -}}
{{ include "milena.name" . }}-nodes.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{- define "milena.clusterId" -}}
{{ .Values.clusterId | default (printf "%s/%s" .Release.Namespace (include "milena.name" .) | sha256sum | trunc 21 | printf "%sA") }}
{{- end }}

{{- define "milena.voters" -}}
{{- range $id := until (int .Values.controllers) -}}
{{ if $id }},{{ end }}{{ $id }}@{{ include "milena.name" $ }}-{{ $id }}.{{ include "milena.domain" $ }}:9093
{{- end -}}
{{- end }}

{{/* The client addresses of the first three nodes. */}}
{{- define "milena.bootstrapServers" -}}
{{- range $id := until (int (min 3 (int .Values.replicas))) -}}
{{ if $id }},{{ end }}{{ include "milena.name" $ }}-{{ $id }}.{{ include "milena.domain" $ }}:9092
{{- end -}}
{{- end }}

{{- define "milena.metricsScheme" -}}
{{ if contains "SSL" (get (include "milena.securityOptions" . | fromJson) "milena.metrics.security.protocol" | toString) }}https{{ else }}http{{ end }}
{{- end }}

{{/* The fields that all containers share. */}}
{{- define "milena.container" -}}
{{- $image := .Values.image -}}
{{- $repository := required "set image.repository to where you pushed the image" $image.repository -}}
{{- if $image.digest -}}
image: {{ printf "%s@%s" $repository $image.digest | quote }}
{{- else -}}
image: {{ printf "%s:%s" $repository (toString ($image.tag | default .Chart.AppVersion)) | quote }}
{{- end }}
{{- with $image.pullPolicy }}
imagePullPolicy: {{ . }}
{{- end }}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: { drop: [ALL] }
{{- end }}

{{/* The fields that all pods share. */}}
{{- define "milena.pod" -}}
# Kubernetes would otherwise set MILENA_PORT and similar variables, which look like options.
enableServiceLinks: false
{{- with .Values.image.pullSecrets }}
imagePullSecrets:
  {{- range . }}
  - name: {{ if kindIs "string" . }}{{ quote . }}{{ else }}{{ quote .name }}{{ end }}
  {{- end }}
{{- end }}
nodeSelector: {{ toJson .Values.nodeSelector }}
tolerations: {{ toJson .Values.tolerations }}
securityContext: {{ toJson .Values.podSecurityContext }}
{{- end }}

{{/* A map with all values as strings, as labels and annotations need them. */}}
{{- define "milena.texts" -}}
{{- $texts := dict }}
{{- range $name, $value := . }}{{ $texts = set $texts $name (ternary $value (toJson $value) (kindIs "string" $value)) }}{{ end }}
{{- toYaml $texts }}
{{- end }}

{{/* The metadata of a Job's pod. Takes the context and the pod's own labels. */}}
{{- define "milena.jobPodMetadata" -}}
{{- $jobs := (first .).Values.jobs -}}
labels:
  {{- last . | nindent 2 }}
  {{- with $jobs.podLabels }}{{ include "milena.texts" . | nindent 2 }}{{ end }}
{{- with $jobs.podAnnotations }}
annotations: {{- include "milena.texts" . | nindent 2 }}
{{- end }}
{{- end }}

{{- define "milena.jobResources" -}}
{{ toJson .Values.jobs.resources }}
{{- end }}

{{/* A map as the lines of a properties file. */}}
{{- define "milena.lines" -}}
{{- range $name, $value := . }}
{{- /* YAML numbers are floats, which would be printed as 6.048e+08. */}}
{{ $name }}={{ if kindIs "string" $value }}{{ $value | replace "\\" "\\\\" | replace "\n" "\\n" | replace "\r" "\\r" }}{{ else }}{{ toJson $value }}{{ end }}
{{- end }}
{{- end }}

{{/* The options that all nodes share. */}}
{{- define "milena.properties" -}}
{{- $copies := min 3 (int .Values.replicas) -}}
{{- $defaults := dict "default.replication.factor" $copies "min.insync.replicas" (max 1 (sub $copies 1)) -}}
{{- if .Values.registry.enabled }}{{ $defaults = set $defaults "registry.listener" ":8081" }}{{ end -}}
{{- if .Values.httpProxy.enabled }}{{ $defaults = set $defaults "http.proxy.listener" ":8082" }}{{ end -}}
{{- if .Values.rack.enabled }}{{ $defaults = set $defaults "replica.selector.class" "org.apache.kafka.common.replica.RackAwareReplicaSelector" }}{{ end -}}
{{- $protocols := include "milena.protocols" . | fromJson -}}
log.dirs=/var/lib/milena/data
metrics.listener=:9404
controller.listener.names=CONTROLLER
inter.broker.listener.name=INTERNAL
listener.security.protocol.map=CLIENT:{{ $protocols.client }},INTERNAL:{{ $protocols.internal }},CONTROLLER:{{ $protocols.internal }}
{{- if .Values.external.enabled }},EXTERNAL:{{ $protocols.external }}{{ end }}
controller.quorum.voters={{ include "milena.voters" . }}
{{- include "milena.lines" (mergeOverwrite $defaults (include "milena.securityOptions" . | fromJson) (omit .Values.config (ternary "super.users" "" (eq (include "milena.secured" .) "true")))) }}
{{- end }}

{{/*
The script that starts a node. Its role and addresses depend on the pod's index.
A container that restarts in an outdated pod runs the current script, so it must not require a newer pod's variables or volumes.
*/}}
{{- define "milena.start" -}}
export MILENA_PROCESS_ROLES=broker
export MILENA_LISTENERS=CLIENT://:9092,INTERNAL://:9094
export MILENA_ADVERTISED_LISTENERS="CLIENT://$POD_HOST:9092,INTERNAL://$POD_HOST:9094"
if [ "$MILENA_NODE_ID" -lt {{ int .Values.controllers }} ]; then
    MILENA_PROCESS_ROLES=broker,controller
    MILENA_LISTENERS=$MILENA_LISTENERS,CONTROLLER://:9093
    MILENA_ADVERTISED_LISTENERS=$MILENA_ADVERTISED_LISTENERS,CONTROLLER://$POD_HOST:9093
fi
{{- with .Values.external }}{{ if .enabled }}
{{- if .hosts }}
host=$(echo {{ join " " .hosts }} | cut -d ' ' -f $((MILENA_NODE_ID + 1)))
{{- else if .host }}
host={{ replace "{id}" "${MILENA_NODE_ID}" .host }}
{{- else }}
host=${HOST_IP:-$POD_HOST}
{{- end }}
case $host in *:*) host="[$host]" ;; esac
MILENA_LISTENERS=$MILENA_LISTENERS,EXTERNAL://:9095
MILENA_ADVERTISED_LISTENERS=$MILENA_ADVERTISED_LISTENERS,EXTERNAL://$host:{{ if eq .type "NodePort" }}$(({{ int .firstNodePort }} + MILENA_NODE_ID)){{ else }}{{ int .port }}{{ end }}
{{- end }}{{ end }}
if [ -e /run/milena/rack ]; then
    MILENA_BROKER_RACK=$(cat /run/milena/rack)
    export MILENA_BROKER_RACK
fi
{{- if include "milena.servesHttp" . }}
rm -f /dev/shm/readiness
{{- end }}
{{- if include "milena.secured" . }}
admin="SCRAM-SHA-512=[name=admin,password=$(cat /etc/milena-admin/password)]"
registry="SCRAM-SHA-512=[name=milena-registry,password=$(cat /etc/milena-registry/password)]"
export STORAGE_FORMAT_ARGS="${STORAGE_FORMAT_ARGS:-} --add-scram=$admin --add-scram=$registry"
{{- if .Values.registry.enabled }}
export MILENA_REGISTRY_CLIENT_SASL_PASSWORD="$(cat /etc/milena-registry/password)"
export REGISTRY_URL=https://localhost:8081
{{- end }}
/bin/sh -u /etc/milena/logins &
{{- end }}
exec milena-entrypoint server /etc/milena/server.properties
{{- end }}

{{/* Not empty if the bootstrap Service has ports for HTTP. */}}
{{- define "milena.servesHttp" -}}
{{- if or .Values.registry.enabled .Values.httpProxy.enabled }}true{{ end -}}
{{- end -}}

{{/* Why the restart Job cannot run, if that is so. */}}
{{- define "milena.restartObstacle" -}}
{{- $protocol := (include "milena.protocols" . | fromJson).client -}}
{{- $restart := .Values.rollingRestart -}}
{{- if ne .Values.updateStrategy "OnDelete" -}}
rollingRestart.enabled needs updateStrategy=OnDelete
{{- else if and (ne $protocol "PLAINTEXT") (not (include "milena.clientSecret" (list . $restart))) -}}
rollingRestart needs rollingRestart.clientSecret to connect with {{ $protocol }}
{{- else if and (lt (int .Values.controllers) 3) (not $restart.allowDowntime) -}}
a quorum of one voter is unavailable while it restarts; set rollingRestart.allowDowntime=true
{{- end -}}
{{- end -}}

{{/* Not empty if the release has the restart Job. */}}
{{- define "milena.restarts" -}}
{{- $restart := .Values.rollingRestart -}}
{{- $mayBeDenied := and (get .Values.config "authorizer.class.name") (not (include "milena.clientSecret" (list . $restart))) -}}
{{- if kindIs "bool" $restart.enabled -}}
  {{- if $restart.enabled }}true{{ end -}}
{{- else if not (or $mayBeDenied (include "milena.restartObstacle" .)) -}}
true
{{- end -}}
{{- end -}}

{{/* The retries of a Job whose script exits with 3 when another attempt cannot help. */}}
{{- define "milena.retries" -}}
backoffLimit: 2
podFailurePolicy:
  rules:
    - { action: FailJob, onExitCodes: { operator: In, values: [3] } }
{{- end -}}

{{/* Not empty if the nodes have their own service account. */}}
{{- define "milena.hasServiceAccount" -}}
{{- if or .Values.serviceAccount.create .Values.serviceAccount.annotations }}true{{ end -}}
{{- end -}}

{{/* Defines the shell function `api METHOD PATH`, which calls the API server as the pod's service account. */}}
{{- define "milena.api" -}}
account=/var/run/secrets/kubernetes.io/serviceaccount
case $KUBERNETES_SERVICE_HOST in *:*) server="[$KUBERNETES_SERVICE_HOST]" ;; *) server=$KUBERNETES_SERVICE_HOST ;; esac
api() {
    # The token goes through a pipe, so that it is not in the process list.
    printf 'Authorization: Bearer %s\n' "$(cat $account/token)" |
        curl --silent --show-error --fail --globoff --noproxy '*' --max-time 30 --retry 5 --retry-connrefused \
            --cacert $account/ca.crt --header @- --request "$1" "https://$server:$KUBERNETES_SERVICE_PORT$2"
}
{{- end }}
