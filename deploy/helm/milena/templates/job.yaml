{{- /* One Job restarts the outdated pods and then applies the topics, because a topic may need a new broker option. */}}
{{- $restarts := include "milena.restarts" . }}
{{- $applies := include "milena.topics.file" . }}
{{- if or $restarts $applies }}
{{- $nodes := include "milena.name" . }}
{{- $restart := .Values.rollingRestart }}
{{- $client := include "milena.clientSecret" (list . $restart) }}
{{- $topicsClient := include "milena.clientSecret" (list . .Values.topicsJob) }}
{{- $labels := include (ternary "milena.restart.labels" "milena.topics.labels" (ne $restarts "")) . }}
{{- $names := ternary (list "restart" "rollback") (list "topics" "reapply") (ne $restarts "") }}
{{- range $suffix, $hook := dict (first $names) "post-upgrade" (last $names) "post-rollback" }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $nodes }}-{{ $suffix }}
  labels:
    {{- $labels | nindent 4 }}
    milena/hook: {{ $hook }}
  annotations:
    {{- if eq $hook "post-upgrade" }}
    # PostSync would wait for ready pods, which may take this Job.
    argocd.argoproj.io/hook: Sync
    helm.sh/hook: {{ if $applies }}post-install,{{ end }}post-upgrade
    {{- else }}
    helm.sh/hook: post-rollback
    {{- end }}
    # The Job stays until its next run, for its log.
    helm.sh/hook-delete-policy: before-hook-creation
spec:
  # Another attempt skips the pods that are up to date, and stops no pod while the cluster cannot spare it.
  {{- include "milena.retries" $ | nindent 2 }}
  template:
    metadata: {{- include "milena.jobPodMetadata" (list $ $labels) | nindent 6 }}
    spec:
      {{- include "milena.pod" $ | nindent 6 }}
      {{- if $restarts }}
      serviceAccountName: {{ $nodes }}-restart
      {{- else }}
      automountServiceAccountToken: false
      {{- end }}
      restartPolicy: Never
      containers:
        - name: job
          {{- include "milena.container" $ | nindent 10 }}
          command: [/bin/sh, -eu, {{ if $restarts }}/etc/milena/restart{{ else }}/etc/milena-topics/apply{{ end }}]
          env:
            - { name: HOOK, value: {{ $hook }} }
            {{- if $restarts }}
            # The script of an earlier revision reads this after a rollback.
            - { name: TOPICS_CLIENT, value: /etc/milena-topics-client }
            - { name: NAME, value: {{ quote $nodes }} }
            - { name: NAMESPACE, value: {{ quote $.Release.Namespace }} }
            - { name: REPLICAS, value: {{ int $.Values.replicas | quote }} }
            - { name: TIMEOUT, value: {{ $restart.timeoutSeconds | default 600 | int | quote }} }
            - { name: KEEP_ENDPOINT, value: {{ include "milena.servesHttp" $ | quote }} }
            - name: CONNECTION
              value: --bootstrap-server {{ include "milena.bootstrapServers" $ }}{{ if $client }} --command-config /etc/milena-client/client.properties{{ end }}
            - name: ACCEPTED
              value: "{{ if $restart.allowDowntime }}--allow-downtime{{ end }}{{ if $restart.allowSecurityChange }} --allow-security-change{{ end }}"
            {{- end }}
          resources: {{ include "milena.jobResources" $ }}
          volumeMounts:
            {{- include "milena.caMount" $ | indent 12 }}
            {{- if $restarts }}
            - { name: scripts, mountPath: /etc/milena, readOnly: true }
            {{- if $client }}
            - { name: client, mountPath: /etc/milena-client, readOnly: true }
            {{- end }}
            {{- end }}
            {{- if $applies }}
            - { name: topics, mountPath: /etc/milena-topics, readOnly: true }
            {{- range $index, $secret := $.Values.topicsJob.passwordSecrets }}
            - { name: passwords-{{ $index }}, mountPath: {{ printf "/etc/milena-passwords/%s" $secret | quote }}, readOnly: true }
            {{- end }}
            {{- if $topicsClient }}
            - { name: topics-client, mountPath: /etc/milena-topics-client, readOnly: true }
            {{- end }}
            {{- end }}
      volumes:
        {{- include "milena.caVolume" $ | indent 8 }}
        {{- if $restarts }}
        - name: scripts
          configMap: { name: {{ $nodes }}-restart }
        {{- with $client }}
        - name: client
          secret: { secretName: {{ quote . }} }
        {{- end }}
        {{- end }}
        {{- if $applies }}
        {{- /* A missing object must not keep the pods from restarting. `milena apply` names a missing password. */}}
        - name: topics
          configMap: { name: {{ $nodes }}-topics, optional: true }
        {{- range $index, $secret := $.Values.topicsJob.passwordSecrets }}
        - name: passwords-{{ $index }}
          secret: { secretName: {{ quote $secret }}, optional: true }
        {{- end }}
        {{- with $topicsClient }}
        - name: topics-client
          secret: { secretName: {{ quote . }} }
        {{- end }}
        {{- end }}
{{- end }}
{{- end }}
