{{- if .Values.networkPolicy.enabled -}}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "ringkeeper.fullname" . }}
  labels: {{- include "ringkeeper.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels: { {{ include "ringkeeper.selector" . }} }
  policyTypes: [Ingress]
  ingress:
    - from:
        - podSelector: { matchLabels: { {{ include "ringkeeper.selector" . }} } }
    - from:
        - podSelector: { matchLabels: { {{ include "ringkeeper.jobSelector" . }} } }
      ports: [{ port: 2181 }, { port: 2281 }, { port: 8080 }]
    {{- with .Values.networkPolicy.clientsFrom }}
    - from: {{- toYaml . | nindent 8 }}
      ports: [{ port: 2181 }, { port: 2281 }]
    {{- end }}
    {{- with .Values.networkPolicy.metricsFrom }}
    - from: {{- toYaml . | nindent 8 }}
      ports: [{ port: 8080 }]
    {{- end }}
{{- end }}
