{{/* The release that the tag of an image names, or nothing. Other tags may be a site's own numbering. */}}
{{- define "mqcluster.imageRelease" -}}
{{ regexFind `:v?0\.\d+\.\d+[^/:]*$` . | regexFind `0\.\d+\.\d+` }}
{{- end }}

{{/*
Fails if pods older than 0.6.0 would be replaced one at a time: the first new node would not talk to the
others, and never become ready. A template cannot ask the nodes, so a pod's release is that of its image's
tag, or else that of the installed chart. Takes a dict:
  chart      the version of the installed chart
  from, to   the image of the installed StatefulSet, and the requested one
  pods       the nodes' pods
*/}}
{{- define "mqcluster.checkUpgradePath" -}}
{{- $old := list }}
{{- $serving := false }}
{{- range .pods }}
  {{- $image := include "mqcluster.nodeImage" . }}
  {{- $release := include "mqcluster.imageRelease" $image }}
  {{- /* A pod that the upgrade to 0.6.0 has not reached is older than the installed chart. */}}
  {{- $behind := and (not $release) $.from (ne $image $.from) (semverCompare "<0.7.0" $.chart) }}
  {{- if or $behind (semverCompare "<0.6.0" ($release | default $.chart)) }}
    {{- $old = append $old .metadata.name }}
  {{- end }}
  {{- $serving = or $serving (include "mqcluster.podIsReady" .) }}
{{- end }}
{{- $target := include "mqcluster.imageRelease" .to | default "0.7.0" }}
{{- if and $old $serving (semverCompare ">=0.7.0" $target) }}
  {{- fail (printf "a rolling upgrade starts from 0.6.0, which these pods have not reached: %s; upgrade to 0.6.0 first, or stop all nodes and start them with the new version, as docs/get-started/kubernetes.md describes. If the other pods run 0.6.0, upgrade or remove these" (join ", " $old)) }}
{{- end }}
{{- end }}

{{/* The node's image in a pod or a pod template. A service mesh may have added other containers. */}}
{{- define "mqcluster.nodeImage" -}}
{{- range dig "spec" "containers" list . }}
  {{- if eq .name "mqcluster" }}{{ .image }}{{ end }}
{{- end }}
{{- end }}

{{/* Not empty if the pod is ready, and is not being deleted. */}}
{{- define "mqcluster.podIsReady" -}}
{{- range dig "status" "conditions" list . }}
  {{- if and (eq .type "Ready") (eq .status "True") (not $.metadata.deletionTimestamp) }}true{{ end }}
{{- end }}
{{- end }}

{{/* Checks a change of the image or the chart against the running pods, if Helm can see them. */}}
{{- define "mqcluster.guardUpgradePath" -}}
{{- $name := include "mqcluster.name" . }}
{{- /* The ConfigMap remains while the StatefulSet is deleted to grow the volumes. */}}
{{- with lookup "v1" "ConfigMap" .Release.Namespace $name }}
  {{- $chart := dig "metadata" "labels" "helm.sh/chart" "" . | regexFind `\d+\.\d+\.\d+` | default $.Chart.Version }}
  {{- $live := lookup "apps/v1" "StatefulSet" $.Release.Namespace $name }}
  {{- $from := include "mqcluster.nodeImage" (dig "spec" "template" dict $live) }}
  {{- $to := (include "mqcluster.containerBasics" $ | fromYaml).image }}
  {{- if or (ne $from $to) (ne $chart $.Chart.Version) }}
    {{- $pods := list }}
    {{- range until (max $.Values.replicas (dig "spec" "replicas" 0 $live) | int) }}
      {{- with lookup "v1" "Pod" $.Release.Namespace (printf "%s-%d" $name .) }}
        {{- $pods = append $pods . }}
      {{- end }}
    {{- end }}
    {{- include "mqcluster.checkUpgradePath" (dict "chart" $chart "from" $from "to" $to "pods" $pods) }}
  {{- end }}
{{- end }}
{{- end }}
