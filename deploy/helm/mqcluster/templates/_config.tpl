{{/* The client listeners in the form of the value extraListeners, as {listeners: [...], exposed: [...], internal: [...]}. */}}
{{- define "mqcluster.listeners" -}}
{{- $all := prepend .Values.extraListeners (merge (dict "name" "mqtts" "kind" "tls" "port" 8883) .Values.listener) }}
{{- $names := list "mesh" "health" }}
{{- $ports := list 7883 9883 }}
{{- if (.Values.api).enabled }}
  {{- $names = append $names "api" }}
  {{- $ports = append $ports 9443 }}
{{- end }}
{{- $exposed := list }}
{{- $internal := list }}
{{- range $all }}
  {{- if or (has .name $names) (has (int .port) $ports) }}
    {{- fail (printf "extraListeners: the name or the port of %s is already in use" .name) }}
  {{- end }}
  {{- $names = append $names .name }}
  {{- $ports = append $ports (int .port) }}
  {{- if dig "internal" (has .kind (list "tcp" "ws")) . }}
    {{- $internal = append $internal . }}
  {{- else }}
    {{- $exposed = append $exposed . }}
  {{- end }}
{{- end }}
{{- toYaml (dict "listeners" $all "exposed" $exposed "internal" $internal) }}
{{- end }}

{{/* mqcluster.yaml. A change restarts the pods, so nothing in it may depend on replicas. */}}
{{- define "mqcluster.config" -}}
{{- $listeners := list }}
{{- range (include "mqcluster.listeners" . | fromYaml).listeners }}
  {{- $listener := set (omit . "port" "nodePort" "internal") "address" (printf ":%d" (int .port)) }}
  {{- if and $.Values.tls.secretName (has .kind (list "tls" "wss")) }}
    {{- $listener = merge $listener (dict "tls" (dict "cert_file" "/tls/tls.crt" "key_file" "/tls/tls.key")) }}
  {{- end }}
  {{- $listeners = append $listeners $listener }}
{{- end }}
{{- $name := include "mqcluster.name" . }}
{{- $short := printf "%s.%s" $name .Release.Namespace }}
{{- $names := list $name $short (printf "%s.svc" $short) (include "mqcluster.serviceHost" .) "localhost" }}
{{- if (include "mqcluster.listeners" . | fromYaml).internal }}
  {{- $internal := printf "%s-internal.%s" $name .Release.Namespace }}
  {{- $names = concat $names (list (printf "%s-internal" $name) $internal (printf "%s.svc" $internal) (printf "%s.svc.%s" $internal .Values.clusterDomain)) }}
{{- end }}
{{- if (.Values.api).enabled }}
  {{- $api := printf "%s-api.%s" $name .Release.Namespace }}
  {{- $names = concat $names (list (printf "%s-api" $name) $api (printf "%s.svc" $api) (printf "%s.svc.%s" $api .Values.clusterDomain)) }}
{{- end }}
{{- $config := dict
  "listeners" $listeners
  "server_names" (concat $names .Values.tls.serverNames | uniq)
  "health" (dict "listen" ":9883")
  "mesh" (dict "listen" ":7883" "members_file" "/etc/mqcluster/members")
  "apply" (dict "file" "/etc/mqcluster/apply.yaml")
  "bootstrap" (dict "secret_file" "/bootstrap/secret")
}}
{{- if (.Values.api).enabled }}
  {{- if (.Values.config.api).listen }}
    {{- fail "api.enabled sets the port of the API: remove config.api.listen" }}
  {{- end }}
  {{- $_ := set $config "api" (dict "listen" ":9443") }}
  {{- if or .Values.api.secretName .Values.tls.secretName }}
    {{- $dir := ternary "/tls" (printf "/secrets/%s" .Values.api.secretName) (empty .Values.api.secretName) }}
    {{- $_ := merge $config.api (dict "cert_file" (printf "%s/tls.crt" $dir) "key_file" (printf "%s/tls.key" $dir)) }}
  {{- end }}
{{- end }}
{{- with include "mqcluster.backupConfig" . | fromYaml }}
  {{- $_ := set $config "backup" . }}
{{- end }}
{{- $_ := merge $config.bootstrap (include "mqcluster.restoreConfig" . | fromYaml) }}
{{- toYaml (merge $config .Values.config) }}
{{- end }}

{{/* The users of the park or of a tenant, as apply reads them. */}}
{{- define "mqcluster.users" -}}
{{- $users := dict }}
{{- range $name, $user := . }}
  {{- /* Helm can leave a null in place of an entry that a later values file removes. */}}
  {{- if kindIs "map" $user }}
    {{- $entry := omit $user "passwordSecret" }}
    {{- with $user.passwordSecret }}
      {{- $_ := set $entry "password_file" (printf "/secrets/%s/%s" .name .key) }}
    {{- end }}
    {{- $_ := set $users $name $entry }}
  {{- end }}
{{- end }}
{{- toJson $users }}
{{- end }}

{{/*
The file for apply.file. An absent section would not be pruned, so all four are always there.
It is indented JSON, which has each value on one line: toYaml folds long rules, which is an error.
*/}}
{{- define "mqcluster.apply" -}}
{{- $users := include "mqcluster.users" .Values.users | fromJson }}
{{- $file := dict "owner" "helm" "adopt_unowned" true "allow_mass_prune" .Values.allowMassPrune "users" $users }}
{{- range $section := list "acls" "settings" "connectors" "histories" }}
  {{- $entries := dict }}
  {{- range $name, $entry := get $.Values $section | default dict }}
    {{- if not (kindIs "invalid" $entry) }}
      {{- $_ := set $entries $name $entry }}
    {{- end }}
  {{- end }}
  {{- $_ := set $file $section $entries }}
{{- end }}
{{- $tenants := dict }}
{{- range $name, $tenant := .Values.tenants }}
  {{- if kindIs "map" $tenant }}
    {{- $entry := omit $tenant "users" }}
    {{- if kindIs "map" $tenant.users }}
      {{- $_ := set $entry "users" (include "mqcluster.users" $tenant.users | fromJson) }}
    {{- end }}
    {{- $_ := set $tenants $name $entry }}
  {{- end }}
{{- end }}
{{- with $tenants }}
  {{- $_ := set $file "tenants" . }}
{{- end }}
{{- if and (kindIs "bool" .Values.backup.history) (not .Values.backup.history) }}
  {{- $_ := set $file.settings "backup.history" "off" }}
{{- end }}
{{- toPrettyJson $file }}
{{- end }}

{{/* The Secrets to mount under /secrets, as {names: [...]}. Each is mounted whole, so that a new key needs no restart. */}}
{{- define "mqcluster.secrets" -}}
{{- $names := .Values.extraSecrets }}
{{- $users := values (.Values.users | default dict) }}
{{- range .Values.tenants }}
  {{- $users = concat $users (values ((.).users | default dict)) }}
{{- end }}
{{- range $users }}
  {{- if and . .passwordSecret }}
    {{- $names = append $names .passwordSecret.name }}
  {{- end }}
{{- end }}
{{- with (.Values.backup.s3).secretName }}
  {{- $names = append $names . }}
{{- end }}
{{- with and (.Values.api).enabled .Values.api.secretName }}
  {{- $names = append $names . }}
{{- end }}
{{- if .Values.restore.file }}
  {{- $names = append $names .Values.restore.keySecret.name }}
{{- end }}
{{- toYaml (dict "names" ($names | uniq | sortAlpha)) }}
{{- end }}
