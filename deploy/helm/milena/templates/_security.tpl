{{/* Not empty if the chart secures the cluster, which it does by default unless the values state a protocol. */}}
{{- define "milena.secured" -}}
{{- if kindIs "bool" .Values.security.enabled -}}
  {{- if .Values.security.enabled }}true{{ end -}}
{{- else if not (values .Values.protocols | compact) -}}
true
{{- end -}}
{{- end }}

{{/* Not empty if the metrics need the password in the Secret NAME-metrics. */}}
{{- define "milena.guardsMetrics" -}}
{{- $isOpen := eq (include "milena.protocols" . | fromJson).client "PLAINTEXT" -}}
{{- if not (or $isOpen (hasKey .Values.config "milena.metrics.security.protocol")) }}true{{ end -}}
{{- end }}

{{/* Why a new installation is refused, if its values secure one listener and leave another open without saying so. */}}
{{- define "milena.openListenerRefusal" -}}
{{- $stated := .Values.protocols -}}
{{- if and (not (include "milena.secured" .)) (without (values $stated | compact) "PLAINTEXT") -}}
  {{- $missing := list -}}
  {{- range list "client" "internal" }}{{ if not (get $stated .) }}{{ $missing = append $missing (print "protocols." .) }}{{ end }}{{ end -}}
  {{- with $missing -}}
set {{ join " and " . }} too: a listener without a stated protocol would let every pod in. State PLAINTEXT if that is what you want
  {{- end -}}
{{- end -}}
{{- end }}

{{/* The protocols of the listeners, as JSON. */}}
{{- define "milena.protocols" -}}
{{- $defaults := dict "client" "PLAINTEXT" "internal" "PLAINTEXT" "external" "" -}}
{{- if include "milena.secured" . }}{{ $defaults = dict "client" "SASL_SSL" "internal" "SSL" "external" "SASL_SSL" }}{{ end -}}
{{- range $listener, $protocol := .Values.protocols }}{{ if $protocol }}{{ $defaults = set $defaults $listener $protocol }}{{ end }}{{ end -}}
{{- toJson $defaults -}}
{{- end }}

{{/* Not empty if cert-manager issues the certificates. */}}
{{- define "milena.hasIssuer" -}}
{{- if or .Values.certificate.enabled (and (include "milena.secured" .) .Values.certificate.issuerRef.name) }}true{{ end -}}
{{- end }}

{{/* Not empty if the Secret NAME-tls holds the nodes' certificate. */}}
{{- define "milena.hasCertificate" -}}
{{- if or .Values.certificate.enabled (include "milena.secured" .) }}true{{ end -}}
{{- end }}

{{/* `config`, with the options of `security.enabled` below it, as JSON. */}}
{{- define "milena.securityOptions" -}}
{{- $options := dict -}}
{{- if include "milena.secured" . -}}
  {{- $options = dict "sasl.enabled.mechanisms" "SCRAM-SHA-512" "milena.metrics.security.protocol" "SSL" "ssl.allow.san.changes" "true" -}}
  {{- $_ := set $options "authorizer.class.name" "org.apache.kafka.metadata.authorizer.StandardAuthorizer" -}}
  {{- range list "internal" "controller" }}{{ $_ = set $options (printf "listener.name.%s.ssl.client.auth" .) "required" }}{{ end -}}
  {{- range $prefix, $service := dict "registry" .Values.registry "http.proxy" .Values.httpProxy -}}
    {{- if and ($service).enabled (not (hasKey $.Values.config (print $prefix ".ssl.keystore.location"))) -}}
      {{- $_ = set $options (print $prefix ".ssl.keystore.type") "PEM" -}}
      {{- $_ = set $options (print $prefix ".ssl.keystore.location") "/etc/milena-tls/tls-combined.pem" -}}
    {{- end -}}
  {{- end -}}
  {{- if .Values.registry.enabled -}}
    {{- $_ = set $options "registry.client.sasl.mechanism" "SCRAM-SHA-512" -}}
    {{- $_ = set $options "registry.client.sasl.username" "milena-registry" -}}
    {{- if .Values.httpProxy.enabled -}}
      {{- $_ = set $options "http.proxy.client.schema.registry.url" "https://localhost:8081" -}}
      {{- $_ = set $options "http.proxy.client.schema.registry.ssl.truststore.type" "PEM" -}}
      {{- $_ = set $options "http.proxy.client.schema.registry.ssl.truststore.location" "/etc/milena-ca/ca.crt" -}}
    {{- end -}}
  {{- end -}}
{{- end -}}
{{- $options = mergeOverwrite $options .Values.config -}}
{{- if include "milena.secured" . -}}
  {{- $users := list (printf "User:CN=%s" (include "milena.name" .)) "User:admin" "User:milena-registry" (get .Values.config "super.users") -}}
  {{- $options = set $options "super.users" (compact $users | join ";") -}}
{{- end -}}
{{- toJson $options -}}
{{- end }}

{{/* `http` or `https`. Takes the root and the prefix of a service's options. */}}
{{- define "milena.scheme" -}}
{{- $names := include "milena.securityOptions" (first .) | fromJson | keys | join " " -}}
{{- ternary "https" "http" (contains (printf " %s.ssl." (last .)) (print " " $names)) -}}
{{- end }}

{{/* The names of a Service, separated by spaces. Takes the root and the Service's name. */}}
{{- define "milena.serviceHosts" -}}
{{- $qualified := printf "%s.%s" (last .) (first .).Release.Namespace -}}
{{ last . }} {{ $qualified }} {{ $qualified }}.svc {{ $qualified }}.svc.{{ (first .).Values.clusterDomain }}
{{- end }}

{{/* The hosts of the nodes' certificate, separated by spaces. */}}
{{- define "milena.nodeHosts" -}}
{{- $name := include "milena.name" . -}}
{{- $hosts := list (printf "*.%s" (include "milena.domain" .)) -}}
{{- range list $name (print $name "-nodes") }}{{ $hosts = concat $hosts (include "milena.serviceHosts" (list $ .) | splitList " ") }}{{ end -}}
{{- $hosts = concat $hosts (.Values.certificate.dnsNames | default list) -}}
{{- if include "milena.secured" . }}{{ $hosts = concat $hosts (list "localhost" "127.0.0.1") }}{{ end -}}
{{- with .Values.external }}{{ if and .enabled (contains "SSL" (include "milena.protocols" $ | fromJson).external) -}}
  {{- /* A running node refuses a certificate that has lost a name, so those of removed brokers stay. */ -}}
  {{- range $id := concat (until (int $.Values.replicas)) ($.Values.decommissioned | default list) -}}
    {{- $hosts = append $hosts (replace "{id}" (toString (int $id)) $.Values.external.host) -}}
  {{- end -}}
  {{- $hosts = append (concat $hosts (.hosts | default list)) (.bootstrap.host | default "") -}}
{{- end }}{{ end -}}
{{- compact $hosts | uniq | join " " -}}
{{- end }}

{{- define "milena.consoleHosts" -}}
{{- $own := include "milena.serviceHosts" (list . (print (include "milena.name" .) "-console")) | splitList " " -}}
{{- $hosts := append $own "localhost" -}}
{{- range .Values.console.allowedHosts }}{{ $hosts = append $hosts (regexReplaceAll ":[0-9]+$" . "") }}{{ end -}}
{{- uniq $hosts | join " " -}}
{{- end }}

{{/* Sorts hosts into the fields `dnsNames` and `ipAddresses`, as JSON. */}}
{{- define "milena.alternativeNames" -}}
{{- $names := list }}{{ $addresses := list -}}
{{- range splitList " " . -}}
  {{- if regexMatch "^[0-9.]+$|:" . }}{{ $addresses = append $addresses . }}{{ else }}{{ $names = append $names . }}{{ end -}}
{{- end -}}
{{- toJson (dict "dnsNames" $names "ipAddresses" $addresses) -}}
{{- end }}

{{/* The CA without the nodes' key, as the file /etc/milena-ca/ca.crt. Some issuers provide no CA. */}}
{{- define "milena.caVolume" -}}
{{- if include "milena.hasCertificate" . }}
- name: milena-ca
  secret: { secretName: {{ include "milena.name" . }}-tls, items: [{ key: ca.crt, path: ca.crt }], optional: {{ not (include "milena.secured" .) }} }
{{- end }}
{{- end }}

{{- define "milena.caMount" -}}
{{- if include "milena.hasCertificate" . }}
- { name: milena-ca, mountPath: /etc/milena-ca, readOnly: true }
{{- end }}
{{- end }}

{{/* The Secret with a Job's client file. Takes the root and the Job's values. */}}
{{- define "milena.clientSecret" -}}
{{- $root := first . -}}
{{- (last .).clientSecret | default (ternary (print (include "milena.name" $root) "-admin") "" (eq (include "milena.secured" $root) "true")) -}}
{{- end }}

{{- define "milena.securityRefusal" -}}
this cluster runs without security, which the chart turns on by default; set security.enabled=false to keep it so. Security cannot be turned on in a running cluster, because its nodes and clients would not understand each other. To secure it, run `helm uninstall {{ .Release.Name }}`, which keeps the volumes, wait until its pods are gone, and install it again. See "Securing an existing cluster" in the manual's page on Kubernetes
{{- end }}
