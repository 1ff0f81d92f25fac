{{- define "milena.restart.labels" -}}
app.kubernetes.io/name: milena-restart
app.kubernetes.io/instance: {{ include "milena.name" . | quote }}
{{- end }}

{{- if (.Values.rollingRestart).enabled }}
{{- $nodes := include "milena.name" . }}
{{- $name := printf "%s-restart" $nodes }}
{{- $restart := .Values.rollingRestart }}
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
  api: |
    {{- include "milena.api" . | nindent 4 }}
    pod=/api/v1/namespaces/{{ .Release.Namespace }}/pods/{{ $nodes }}
  delete-pod: |
    . /etc/milena/api
    api DELETE "$pod-$1" >/dev/null
  restart: |
    . /etc/milena/api
    # The revision is current only after Kubernetes has seen the upgrade.
    revision=''
    while [ -z "$revision" ]; do
        sleep 1
        nodes=$(api GET /apis/apps/v1/namespaces/{{ .Release.Namespace }}/statefulsets/{{ $nodes }})
        revision=$(printf '%s' "$nodes" | jq --raw-output 'select(.status.observedGeneration == .metadata.generation) | .status.updateRevision')
    done
    # A pod that an earlier attempt replaced must be ready, or this attempt would spread a fault or report success without that pod.
    deadline=$(($(date +%s) + {{ int $restart.timeoutSeconds }}))
    while :; do
        outdated='' unready=''
        for id in $(seq 0 {{ sub (int .Values.replicas) 1 }}); do
            state=$(api GET "$pod-$id" |
                jq --raw-output '"\(.metadata.labels["controller-revision-hash"]) \(any(.status.conditions[]?; .type == "Ready" and .status == "True"))"')
            case $state in
                "$revision true") ;;
                # A missing pod is being created.
                "$revision false" | '') unready="$unready {{ $nodes }}-$id" ;;
                *) outdated=$outdated,$id ;;
            esac
        done
        [ -n "$unready" ] || break
        if [ "$(date +%s)" -ge "$deadline" ]; then
            echo "These pods are up to date but not ready:$unready. Read their logs and events, fix the cause, and upgrade again." >&2
            exit 1
        fi
        sleep 2
    done
    if [ -z "$outdated" ]; then
        echo "All pods are up to date."
        exit
    fi
    exec milena cluster rolling-restart --bootstrap-server {{ include "milena.bootstrapServers" . }} --nodes "${outdated#,}" \
        --timeout {{ int $restart.timeoutSeconds }} --state /dev/shm/restart.json
        {{- if $restart.allowDowntime }} --allow-downtime{{ end }}
        {{- if $restart.allowSecurityChange }} --allow-security-change{{ end }}
        {{- if $restart.clientSecret }} --command-config /etc/milena-client/client.properties{{ end }} -- /bin/sh -eu /etc/milena/delete-pod '{id}'
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}
  labels: {{- include "milena.restart.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: post-upgrade,post-rollback
    # The Job stays until the next upgrade, for its log.
    helm.sh/hook-delete-policy: before-hook-creation
spec:
  # Another attempt skips the pods that are up to date, and stops no pod while the cluster cannot spare it.
  backoffLimit: 2
  template:
    metadata:
      labels: {{- include "milena.restart.labels" . | nindent 8 }}
    spec:
      {{- include "milena.pod" . | nindent 6 }}
      serviceAccountName: {{ $name }}
      restartPolicy: Never
      containers:
        - name: restart
          {{- include "milena.container" . | nindent 10 }}
          command: [/bin/sh, -eu, /etc/milena/restart]
          resources:
            requests: { cpu: 50m, memory: 64Mi }
          volumeMounts:
            - { name: scripts, mountPath: /etc/milena, readOnly: true }
            {{- if $restart.clientSecret }}
            - { name: client, mountPath: /etc/milena-client, readOnly: true }
            {{- end }}
      volumes:
        - name: scripts
          configMap: { name: {{ $name }} }
        {{- with $restart.clientSecret }}
        - name: client
          secret: { secretName: {{ quote . }} }
        {{- end }}
{{- end }}
