{{/* The protocols of the listeners, as JSON. */}}
{{- define "milena.protocols" -}}
{{- $defaults := dict "client" "PLAINTEXT" "internal" "PLAINTEXT" "external" "" -}}
{{- if .Values.security.enabled }}{{ $defaults = dict "client" "SASL_SSL" "internal" "SSL" "external" "SASL_SSL" }}{{ end -}}
{{- range $listener, $protocol := .Values.protocols }}{{ if $protocol }}{{ $defaults = set $defaults $listener $protocol }}{{ end }}{{ end -}}
{{- toJson $defaults -}}
{{- end }}

{{/* Not empty if cert-manager issues the certificates. */}}
{{- define "milena.hasIssuer" -}}
{{- if or .Values.certificate.enabled (and .Values.security.enabled .Values.certificate.issuerRef.name) }}true{{ end -}}
{{- end }}

{{/* Not empty if the Secret NAME-tls holds the nodes' certificate. */}}
{{- define "milena.hasCertificate" -}}
{{- if or .Values.certificate.enabled .Values.security.enabled }}true{{ end -}}
{{- end }}

{{/* `config`, with the options of `security.enabled` below it, as JSON. */}}
{{- define "milena.securityOptions" -}}
{{- $options := dict -}}
{{- if .Values.security.enabled -}}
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
{{- if .Values.security.enabled -}}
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
{{- if .Values.security.enabled }}{{ $hosts = concat $hosts (list "localhost" "127.0.0.1") }}{{ end -}}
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
  secret: { secretName: {{ include "milena.name" . }}-tls, items: [{ key: ca.crt, path: ca.crt }], optional: {{ not .Values.security.enabled }} }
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
{{- (last .).clientSecret | default (ternary (print (include "milena.name" $root) "-admin") "" $root.Values.security.enabled) -}}
{{- end }}

{{- define "milena.securityRefusal" -}}
security.enabled cannot change in a running cluster, because its nodes and clients would not understand each other. To secure a cluster, run `helm uninstall {{ .Release.Name }}`, which keeps the volumes, wait until its pods are gone, and install it again with security.enabled=true. See "Securing an existing cluster" in the manual's page on Kubernetes
{{- end }}
