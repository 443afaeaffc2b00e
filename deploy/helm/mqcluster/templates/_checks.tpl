{{/* The checks that values.schema.json cannot express. */}}
{{- define "mqcluster.checkValues" -}}
{{- $file := include "mqcluster.apply" . | fromJson }}
{{- include "mqcluster.checkUserNames" $file }}
{{- include "mqcluster.checkRules" $file.acls }}
{{- include "mqcluster.checkConnectorURLs" $file.connectors }}
{{- include "mqcluster.checkDrain" .Values }}
{{- $live := lookup "v1" "ConfigMap" .Release.Namespace (include "mqcluster.name" .) }}
{{- if and $live (not .Values.allowMassPrune) }}
  {{- include "mqcluster.checkPrune" (dict "from" (dig "data" "apply.yaml" "{}" $live | fromYaml) "to" $file) }}
{{- end }}
{{- end }}

{{/* Helm reads the unquoted keys 007 and no as 7 and false, and such a user would escape the rules for user:007. */}}
{{- define "mqcluster.checkUserNames" -}}
{{- range list "true" "false" }}
  {{- if hasKey $.users . }}
    {{- fail (printf "users has the name %s, which is how Helm reads an unquoted y, n, yes, no, on or off: put user names in quotes. The names true and false are not allowed" .) }}
  {{- end }}
{{- end }}
{{- range $subject, $_ := .acls }}
  {{- $name := trimPrefix "user:" $subject }}
  {{- if and (regexMatch "^user:[-+.0-9][-+.\\w]*$" $subject) (not (hasKey $.users $name)) }}
    {{- range $converted, $_ := printf "%s: 0" $name | fromYaml }}
      {{- if hasKey $.users $converted }}
        {{- fail (printf "acls has rules for %s, but users has %s, which is how Helm reads an unquoted %s: put the user name in quotes, as in %q" $subject $converted $name $name) }}
      {{- end }}
    {{- end }}
  {{- end }}
{{- end }}
{{- end }}

{{/* A dash that is indented too far joins two rules into one with a long filter. The node sees only the result. */}}
{{- define "mqcluster.checkRules" -}}
{{- range $subject, $rules := . }}
  {{- range $rules }}
    {{- if regexMatch "\\n\\s*\\S|\\s-\\s+[\"']?(allow|deny)\\s" . }}
      {{- fail (printf "acls: the rule %q of %s continues on another line: write each rule on one line, and indent all dashes of a list equally" . $subject) }}
    {{- end }}
  {{- end }}
{{- end }}
{{- end }}

{{/* The node would reject the password, but only after Helm had stored it in a ConfigMap. */}}
{{- define "mqcluster.checkConnectorURLs" -}}
{{- $key := `"(\w*url|proxy|address)":"` }}
{{- /* After the colon comes a password, or a port and a path that may contain @. */}}
{{- $userinfo := `[^"/]*//[^"/:\[]*:([^"/?]*|\d*[^"/?\d][^"]*)@` }}
{{- $parameter := `[^"]*[?&]password=` }}
{{- range $name, $connector := . }}
  {{- if regexMatch (printf "%s(%s|%s)" $key $userinfo $parameter) (toRawJson $connector) }}
    {{- fail (printf "connectors.%s has a URL that contains a password: put the password in a Secret, list that in extraSecrets, and use password_file, proxy_password_file or url_file" $name) }}
  {{- end }}
{{- end }}
{{- end }}

{{/* Kubernetes kills a node that is still draining at the end of the grace period. */}}
{{- define "mqcluster.checkDrain" -}}
{{- $units := dict "ms" 0.001 "s" 1 "m" 60 "h" 3600 "d" 86400 "w" 604800 }}
{{- $seconds := 0.0 }}
{{- range $key, $default := dict "delay" "5s" "timeout" "10s" }}
  {{- range regexFindAll "[0-9.]+[a-z]+" (dig $key $default ($.config.drain | default dict) | toString) -1 }}
    {{- $seconds = addf $seconds (mulf (regexFind "[0-9.]+" .) (get $units (regexFind "[a-z]+" .) | default 0)) }}
  {{- end }}
{{- end }}
{{- if ge $seconds (float64 .terminationGracePeriodSeconds) }}
  {{- fail (printf "terminationGracePeriodSeconds is %v, but must exceed the %v seconds of config.drain.delay and config.drain.timeout together" .terminationGracePeriodSeconds $seconds) }}
{{- end }}
{{- end }}

{{/*
Fails where the leader would refuse to prune, so that Helm reports it and not only an alarm. Takes a dict
with the installed file in from and the new one in to. The limits are those of ops/apply/plan.go.
*/}}
{{- define "mqcluster.checkPrune" -}}
{{- $remedy := "check that you passed all values files; if this is intended, add --set allowMassPrune=true to this upgrade" }}
{{- $kept := 0 }}
{{- $pruned := 0 }}
{{- range $section := list "users" "acls" "settings" "connectors" "histories" }}
  {{- $before := get $.from $section | default dict }}
  {{- $after := get $.to $section | default dict }}
  {{- $gone := 0 }}
  {{- range $name, $entry := $before }}
    {{- if and (eq $section "acls") (not $entry) }}
      {{- /* An empty list of rules is no object. */}}
    {{- else if hasKey $after $name }}
      {{- $kept = add1 $kept }}
    {{- else }}
      {{- $gone = add1 $gone }}
    {{- end }}
  {{- end }}
  {{- if gt $gone (min (max 10 (div (len $before) 2)) 100) }}
    {{- fail (printf "this upgrade would remove %d of the %d %s: %s" $gone (len $before) $section $remedy) }}
  {{- end }}
  {{- $pruned = add $pruned $gone }}
{{- end }}
{{- if and $pruned (not $kept) }}
  {{- fail (printf "this upgrade would remove all users, acls, settings, connectors and histories of the installed values: %s" $remedy) }}
{{- end }}
{{- end }}
