{{- $name := include "ringkeeper.fullname" . -}}
{{- $labels := include "ringkeeper.labels" . | fromYaml -}}
{{- $job := include "ringkeeper.prometheusJob" . -}}
{{- $metrics := .Values.metrics -}}
{{- if $metrics.serviceMonitor.enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ $name }}
  labels: {{- merge dict $metrics.serviceMonitor.labels $labels | toYaml | nindent 4 }}
spec:
  selector:
    matchLabels: { {{ include "ringkeeper.selector" . }}, app.kubernetes.io/component: members }
  endpoints:
    - port: metrics
      interval: {{ $metrics.serviceMonitor.interval }}
      relabelings:
        - { action: replace, targetLabel: job, replacement: {{ $job }} }
{{- end }}
{{- if $metrics.prometheusRule.enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ $name }}
  labels: {{- merge dict $metrics.prometheusRule.labels $labels | toYaml | nindent 4 }}
# The rules apply only to this ensemble, so that several releases do not repeat each other's alerts.
spec: {{- .Files.Get "files/alerts.yaml" | replace `job=~".*ringkeeper.*"` (printf `job="%s"` $job) | fromYaml | toYaml | nindent 2 }}
{{- end }}
{{- if $metrics.dashboard.enabled }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-dashboard
  labels: {{- merge dict $metrics.dashboard.labels $labels | toYaml | nindent 4 }}
data:
  ringkeeper.json: {{ .Files.Get "files/dashboard.json" | quote }}
{{- end }}
