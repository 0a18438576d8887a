{{- if .Values.scaling.enabled -}}
{{- /* Members leave the list before their pods go, and enter it after their pods have come. */ -}}
{{- $hooks := dict "before" "pre-upgrade,pre-rollback" "after" "post-install,post-upgrade,post-rollback" -}}
{{- range $phase, $events := $hooks }}
{{- $arguments := list "/scripts/scale.sh" $phase (toString $.Values.replicaCount) (toString $.Values.scaling.timeoutSeconds) }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ include "ringkeeper.fullname" $ }}-scale-{{ $phase }}
  labels: {{- include "ringkeeper.labels" $ | nindent 4 }}
  annotations:
    helm.sh/hook: {{ $events }}
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-output-log-policy: hook-failed
spec:
  backoffLimit: 0
  template: {{- include "ringkeeper.jobPod" (dict "root" $ "arguments" $arguments) | nindent 4 }}
{{- end }}
{{- end }}
