{{/*
Fails if a scale-down could stop half of the voters or more. Helm cannot see which nodes vote, so
every node that stops counts as a voter. Takes a dict:
  from, to   the present and the requested number of nodes
  voters     the setting cluster.voters
  unready    how many of the nodes that remain are not ready
  rollout    whether the same upgrade restarts the pods
*/}}
{{- define "mqcluster.checkScaleDown" -}}
{{- $spare := div (sub (min .from .voters) 1) 2 }}
{{- $removed := sub .from .to }}
{{- $refusal := printf "scaling from %d to %d nodes could lose the quorum" (int .from) (int .to) }}
{{- if gt $removed $spare }}
  {{- fail (printf "%s: scale to %d first, and continue when `mqcluster status` lists only those nodes" $refusal (sub .from $spare)) }}
{{- else if gt (add $removed .unready) $spare }}
  {{- fail (printf "%s, because %d of the remaining pods are not ready: wait until they are" $refusal (int .unready)) }}
{{- else if and .rollout (ge (add $removed .unready) $spare) }}
  {{- fail (printf "%s, because this upgrade also restarts the pods: change replicas in an upgrade of its own" $refusal) }}
{{- end }}
{{- end }}

{{/* Checks the requested number of nodes against the running StatefulSet, if Helm can see one. */}}
{{- define "mqcluster.guardQuorum" -}}
{{- $name := include "mqcluster.name" . }}
{{- $to := int .Values.replicas }}
{{- $live := lookup "apps/v1" "StatefulSet" .Release.Namespace $name }}
{{- if and $live (gt (int $live.spec.replicas) $to) }}
  {{- $unready := $to }}
  {{- range until $to }}
    {{- if include "mqcluster.podIsReady" (lookup "v1" "Pod" $.Release.Namespace (printf "%s-%d" $name .)) }}
      {{- $unready = sub $unready 1 }}
    {{- end }}
  {{- end }}
  {{- $changed := ne (dig "metadata" "annotations" "checksum/pod" "" $live) (include "mqcluster.pod" . | sha256sum) }}
  {{- $rolling := ne (dig "status" "currentRevision" "" $live) (dig "status" "updateRevision" "" $live) }}
  {{- $voters := min (dig "metadata" "annotations" "mqcluster/voters" 5 $live) (include "mqcluster.voters" .) }}
  {{- include "mqcluster.checkScaleDown" (dict "from" $live.spec.replicas "to" $to "voters" $voters "unready" $unready "rollout" (or $changed $rolling)) }}
{{- end }}
{{- end }}

{{- define "mqcluster.voters" -}}
{{ get (.Values.settings | default dict) "cluster.voters" | default 5 }}
{{- end }}
