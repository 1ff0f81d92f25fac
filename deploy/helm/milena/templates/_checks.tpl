{{/* Refuses values that contradict each other or would have no effect. */}}
{{- define "milena.checkValues" -}}
{{- $values := .Values -}}
{{- $replicas := int $values.replicas -}}
{{- $protocols := include "milena.protocols" . | fromJson -}}
{{- if lt $replicas (int $values.controllers) -}}
  {{- fail (printf "replicas (%d) must be at least controllers (%d); for one or two nodes, also set controllers=1" $replicas (int $values.controllers)) -}}
{{- end -}}
{{- range $values.decommissioned -}}
  {{- if lt (int .) $replicas }}{{ fail (printf "decommissioned lists broker %d, which replicas=%d would run" (int .) $replicas) }}{{ end -}}
{{- end -}}
{{- range list "node.id" "broker.id" "process.roles" "listeners" "advertised.listeners" -}}
  {{- if hasKey $values.config . }}{{ fail (printf "remove %s from config: the chart sets it for each pod" .) }}{{ end -}}
{{- end -}}
{{- range list "app.kubernetes.io/name" "app.kubernetes.io/instance" -}}
  {{- if hasKey ($values.podLabels | default dict) . }}{{ fail (printf "remove %s from podLabels: the chart selects its pods by it" .) }}{{ end -}}
{{- end -}}
{{- if and ($values.rack).enabled (hasKey $values.config "broker.rack") -}}
  {{- fail "remove broker.rack from config: rack.enabled sets it for each pod" -}}
{{- end -}}
{{- with $values.external }}{{ if .enabled -}}
  {{- if not $protocols.external }}{{ fail "external.enabled needs protocols.external, such as SASL_SSL" }}{{ end -}}
  {{- if and .host .hosts }}{{ fail "set only one of external.host and external.hosts" }}{{ end -}}
  {{- if and .hosts (lt (len .hosts) $replicas) }}{{ fail (printf "external.hosts needs %d hosts, one for each broker" $replicas) }}{{ end -}}
  {{- if and (ne .type "NodePort") (not .hosts) (not (contains "{id}" .host)) (or (gt $replicas 1) (not .host)) -}}
    {{- fail (printf "external.type=%s needs a host for each broker: set external.host with {id} in it, or external.hosts" .type) -}}
  {{- end -}}
  {{- if and .loadBalancerSourceRanges (ne .type "LoadBalancer") -}}
    {{- fail "external.loadBalancerSourceRanges has no effect unless external.type is LoadBalancer" -}}
  {{- end -}}
{{- end }}{{ end -}}
{{- with $values.certificate }}{{ if .enabled -}}
  {{- if not (.issuerRef).name }}{{ fail "certificate.enabled needs certificate.issuerRef.name" }}{{ end -}}
{{- end }}{{ end -}}
{{- if ($values.rollingRestart).enabled }}{{ with include "milena.restartObstacle" . }}{{ fail . }}{{ end }}{{ end -}}
{{- if and (($values.external).bootstrap).enabled (not $values.external.enabled) -}}
  {{- fail "external.bootstrap.enabled needs external.enabled" -}}
{{- end -}}
{{- if include "milena.secured" . -}}
  {{- range $listener, $protocol := dict "client" "SASL_SSL" "internal" "SSL" "external" "SASL_SSL" -}}
    {{- if ne (get $protocols $listener) $protocol }}{{ fail (printf "remove protocols.%s: security.enabled sets it to %s" $listener $protocol) }}{{ end -}}
  {{- end -}}
  {{- if not (contains "SCRAM-SHA-512" (get $values.config "sasl.enabled.mechanisms" | default "SCRAM-SHA-512")) -}}
    {{- fail "add SCRAM-SHA-512 to sasl.enabled.mechanisms: the administrator logs in with it" -}}
  {{- end -}}
  {{- range list "ssl.keystore.location" "ssl.truststore.location" "ssl.principal.mapping.rules" -}}
    {{- if hasKey $values.config . }}{{ fail (printf "remove %s from config, or give it a listener's prefix: the nodes recognize each other by the chart's certificate" .) }}{{ end -}}
  {{- end -}}
  {{- with $values.external }}{{ if and .enabled (not .host) (not .hosts) -}}
    {{- fail "set external.host or external.hosts: the certificate cannot name the addresses of the pods' hosts" -}}
  {{- end }}{{ end -}}
{{- end -}}
{{- end }}

{{/* The last value of an option in a properties file. Takes the name and the text. */}}
{{- define "milena.option" -}}
{{- $prefix := printf "%s=" (first .) -}}
{{- $value := "" -}}
{{- range splitList "\n" (last .) }}{{ if hasPrefix $prefix . }}{{ $value = trimPrefix $prefix . }}{{ end }}{{ end -}}
{{- $value -}}
{{- end }}

{{/* Refuses an upgrade that would take the running cluster down. `lookup` finds nothing under `helm template`. */}}
{{- define "milena.checkUpgrade" -}}
{{- $name := include "milena.name" . -}}
{{- $namespace := .Release.Namespace -}}
{{- $live := lookup "apps/v1" "StatefulSet" $namespace $name -}}
{{- $config := lookup "v1" "ConfigMap" $namespace $name -}}

{{- if and .Release.IsUpgrade (not $live) -}}
  {{- range (lookup "apps/v1" "StatefulSet" $namespace "").items -}}
    {{- $isNodes := eq (dig "metadata" "labels" "app.kubernetes.io/name" "" .) "milena" -}}
    {{- $isOfRelease := eq (dig "metadata" "annotations" "meta.helm.sh/release-name" "" .) $.Release.Name -}}
    {{- if and $isNodes $isOfRelease (eq (dig "metadata" "annotations" "milena/chart" $.Chart.Name .) $.Chart.Name) -}}
      {{- fail (printf "this upgrade would replace the cluster %s by an empty one named %s; keep fullnameOverride as it was" .metadata.name $name) -}}
    {{- end -}}
  {{- end -}}
{{- end -}}

{{- /* The ConfigMap keeps these two while the StatefulSet is deleted in order to grow the disks. */ -}}
{{- $replicas := dig "metadata" "annotations" "milena/replicas" "0" $config | int -}}
{{- $clusterId := dig "metadata" "annotations" "milena/cluster-id" "" $config -}}
{{- with $live -}}
  {{- $replicas = max $replicas (int .spec.replicas) -}}
  {{- range .spec.template.spec.containers }}{{ range .env }}{{ if eq .name "CLUSTER_ID" }}{{ $clusterId = .value }}{{ end }}{{ end }}{{ end -}}
{{- end -}}

{{- if and $clusterId (ne $clusterId (include "milena.clusterId" .)) -}}
  {{- fail (printf "the cluster ID cannot change; set clusterId=%s" $clusterId) -}}
{{- end -}}
{{- /* A list is empty only under `helm template`, where the installation may be an old one. The Job NAME-check decides there. */ -}}
{{- if and (not $config) (lookup "v1" "ConfigMap" $namespace "") -}}
  {{- with include "milena.openListenerRefusal" . }}{{ fail . }}{{ end -}}
{{- end -}}
{{- if $config -}}
  {{- $wasSecured := dig "metadata" "annotations" "milena/security" "" $config -}}
  {{- if and (include "milena.secured" .) (not $wasSecured) }}{{ fail (include "milena.securityRefusal" .) }}{{ end -}}
  {{- if and $wasSecured (not (include "milena.secured" .)) }}{{ fail "this upgrade would turn security off; set security.enabled=true" }}{{ end -}}
{{- end -}}
{{- with dig "data" "server.properties" "" $config -}}
  {{- $voters := include "milena.option" (list "controller.quorum.voters" .) -}}
  {{- if and $voters (ne $voters (include "milena.option" (list "controller.quorum.voters" (include "milena.properties" $)))) -}}
    {{- fail (printf "the voters cannot change from %s; set controllers=%d and keep clusterDomain. Helm resets the values that an upgrade does not repeat, unless you pass --reset-then-reuse-values" $voters (len (splitList "," $voters))) -}}
  {{- end -}}
  {{- $directories := splitList "," (include "milena.option" (list "log.dirs" (include "milena.properties" $)) | nospace) -}}
  {{- range splitList "," (include "milena.option" (list "log.dirs" .) | nospace) | compact -}}
    {{- if not (has . $directories) }}{{ fail (printf "log.dirs must keep %s, which holds the nodes' data" .) }}{{ end -}}
  {{- end -}}
{{- end -}}

{{- $confirmed := list -}}
{{- range .Values.decommissioned }}{{ $confirmed = append $confirmed (int .) }}{{ end -}}
{{- range $id := untilStep (int .Values.replicas) (int $replicas) 1 -}}
  {{- if not (has $id $confirmed) -}}
    {{- fail (printf "this upgrade would remove broker %d. Set replicas=%d, or run `milena cluster decommission %d` and add the ID to `decommissioned`" $id (int $replicas) $id) -}}
  {{- end -}}
{{- end -}}

{{- with $live -}}
  {{- $annotations := dig "metadata" "annotations" dict (first .spec.volumeClaimTemplates) -}}
  {{- if ne (toJson $annotations) (toJson ($.Values.storage.annotations | default dict)) -}}
    {{- fail (printf "Kubernetes cannot change storage.annotations of a StatefulSet. Annotate each PersistentVolumeClaim, run `kubectl delete statefulset %s --cascade=orphan`, and upgrade again" $name) -}}
  {{- end -}}
  {{- $size := dig "metadata" "annotations" "milena/storage-size" "" . -}}
  {{- if and $size (ne $size (toString $.Values.storage.size)) -}}
    {{- fail (printf "Kubernetes cannot change a StatefulSet's volume size from %s. Resize each PersistentVolumeClaim, run `kubectl delete statefulset %s --cascade=orphan`, and upgrade again" $size $name) -}}
  {{- end -}}
{{- end -}}
{{- end }}
