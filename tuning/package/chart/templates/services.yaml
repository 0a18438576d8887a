{{- $name := include "ringkeeper.fullname" . -}}
{{- $labels := include "ringkeeper.labels" . | fromYaml -}}
{{- define "ringkeeper.clientPorts" -}}
{{- if .Values.tls.client.plaintext }}
    - { name: client, port: 2181 }
{{- end }}
{{- if .Values.tls.client.existingSecret }}
    - { name: client-tls, port: 2281 }
{{- end }}
{{- end -}}
# Gives each member a DNS name. A ServiceMonitor that selects this Service also scrapes members that are not ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "ringkeeper.membersService" . }}
  namespace: {{ quote .Release.Namespace }}
  labels:
    {{- merge (dict "app.kubernetes.io/component" "members") $labels | toYaml | nindent 4 }}
spec:
  clusterIP: None
  # A member is ready only when it has a leader, and the members need these names to elect one.
  publishNotReadyAddresses: true
  selector: { {{ include "ringkeeper.podSelector" . }} }
  ports:
    {{- include "ringkeeper.clientPorts" . }}
    - { name: quorum, port: 2888 }
    - { name: election, port: 3888 }
    - { name: metrics, port: 8080, targetPort: admin }
---
# Sends clients to the members that are ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  namespace: {{ quote .Release.Namespace }}
  labels:
    {{- merge (dict "app.kubernetes.io/component" "clients") $labels | toYaml | nindent 4 }}
  {{- with .Values.service.annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  {{- if ne .Values.service.type "ClusterIP" }}
  type: {{ .Values.service.type }}
  {{- end }}
  selector: { {{ include "ringkeeper.podSelector" . }} }
  ports:
    {{- include "ringkeeper.clientPorts" . }}
