{{- if and (include "ringkeeper.superSecret" .) (not .Values.superUser.existingSecret) -}}
{{- $name := include "ringkeeper.superSecret" . -}}
{{- $existing := lookup "v1" "Secret" .Release.Namespace $name -}}
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}
  labels: {{- include "ringkeeper.labels" . | nindent 4 }}
data:
  password: {{ dig "data" "password" (randAlphaNum 32 | b64enc) $existing }}
{{- end }}
