{{- if .Values.podDisruptionBudget.enabled -}}
# Lets a node drain evict only one member at a time.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "ringkeeper.fullname" . }}
  namespace: {{ quote .Release.Namespace }}
  labels: {{- include "ringkeeper.labels" . | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: { {{ include "ringkeeper.podSelector" . }} }
{{- end }}
