{{- include "mqcluster.guardUpgradePath" . }}
{{- include "mqcluster.guardQuorum" . -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- include "mqcluster.metadata" (list . "" dict) | nindent 2 }}
  # The check before a scale-down reads these.
  annotations:
    checksum/pod: {{ include "mqcluster.pod" . | sha256sum | quote }}
    mqcluster/voters: {{ include "mqcluster.voters" . | quote }}
spec:
  replicas: {{ .Values.replicas }}
  serviceName: {{ include "mqcluster.name" . }}-mesh
  # No node becomes ready alone, so the pods cannot start one after the other.
  podManagementPolicy: Parallel
  selector:
    matchLabels:
      {{- include "mqcluster.selector" . | nindent 6 }}
  template:
    {{- include "mqcluster.pod" . | nindent 4 }}
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
        annotations:
          {{- /* Otherwise Argo CD can take the claims for leftovers of the application, and delete them. */}}
          {{- merge (dict) .Values.storage.annotations (dict "argocd.argoproj.io/sync-options" "Prune=false,Delete=false") | toYaml | nindent 10 }}
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests:
            storage: {{ .Values.storage.size | quote }}
