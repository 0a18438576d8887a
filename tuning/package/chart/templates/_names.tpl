{{/* The name of the StatefulSet and of the clients' Service. It leaves room for the suffixes of the other resources. */}}
{{- define "ringkeeper.fullname" -}}
{{- $name := default .Chart.Name .Values.nameOverride -}}
{{- $prefixed := ternary .Release.Name (printf "%s-%s" .Release.Name $name) (contains $name .Release.Name) -}}
{{- default $prefixed .Values.fullnameOverride | trunc 45 | trimSuffix "-" -}}
{{- end -}}

{{/* Selects the members. The value is the full name, so one label tells the ensembles of a namespace apart. */}}
{{- define "ringkeeper.selector" -}}
app.kubernetes.io/name: {{ include "ringkeeper.fullname" . }}
{{- end -}}

{{/* Selects the pods of the hooks, the backups and the test, which must not receive clients. */}}
{{- define "ringkeeper.jobSelector" -}}
app.kubernetes.io/name: {{ include "ringkeeper.fullname" . }}-jobs
{{- end -}}

{{- define "ringkeeper.labels" -}}
{{ include "ringkeeper.selector" . }}
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- with .Values.commonLabels }}
{{ toYaml . }}
{{- end }}
{{- end -}}

{{/* What follows the pod's name in a member's host name. A fixed list has short names, which work in any namespace. */}}
{{- define "ringkeeper.domain" -}}
{{ include "ringkeeper.fullname" . }}-members{{ if .Values.scaling.enabled }}.{{ .Release.Namespace }}.svc{{ end }}
{{- end -}}

{{- define "ringkeeper.image" -}}
{{- $image := .Values.image -}}
{{- $registry := default $image.registry (.Values.global).imageRegistry -}}
{{- $tag := default .Chart.AppVersion $image.tag | toString -}}
{{- with $registry }}{{ . }}/{{ end }}{{ $image.repository }}
{{- if $image.digest }}@{{ $image.digest }}{{ else if ne $tag "latest" }}:{{ $tag }}{{ end }}
{{- end -}}

{{/* The Secret with the super user's password, or nothing if there is no super user. */}}
{{- define "ringkeeper.superSecret" -}}
{{- if .Values.superUser.existingSecret -}}
{{ .Values.superUser.existingSecret }}
{{- else if or .Values.scaling.enabled .Values.backup.existingClaim -}}
{{ include "ringkeeper.fullname" . }}-super
{{- end -}}
{{- end -}}

{{/* Prometheus's name for the ensemble. The alert rules expect one that contains "ringkeeper". */}}
{{- define "ringkeeper.prometheusJob" -}}
ringkeeper/{{ .Release.Namespace }}/{{ include "ringkeeper.fullname" . }}
{{- end -}}

{{- define "ringkeeper.memberTlsStage" -}}
{{ ternary .Values.tls.members.stage "disabled" (ne .Values.tls.members.existingSecret "") }}
{{- end -}}

{{/* Whether the members start through scripts/start.sh. */}}
{{- define "ringkeeper.hasStartScript" -}}
{{- $tls := or .Values.tls.client.existingSecret .Values.tls.members.existingSecret -}}
{{- if or (include "ringkeeper.superSecret" .) $tls }}true{{ end -}}
{{- end -}}
