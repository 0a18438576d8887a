{{- /* During a restore, the member has the claim, which may allow only one node. */ -}}
{{- if and .Values.backup.existingClaim (not .Values.restore.existingClaim) -}}
{{- $pod := dict "root" . "arguments" (list "/scripts/backup.sh" .Values.backup.keep) "claim" .Values.backup.existingClaim -}}
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ include "ringkeeper.fullname" . }}-backup
  labels: {{- include "ringkeeper.labels" . | nindent 4 }}
spec:
  schedule: {{ quote .Values.backup.schedule }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 2
      template: {{- include "ringkeeper.jobPod" $pod | nindent 8 }}
{{- end }}
