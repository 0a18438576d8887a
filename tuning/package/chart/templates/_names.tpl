{{/* The chart's part of the full name. With the value `bitnami`, it is that of Bitnami's chart. */}}
{{- define "ringkeeper.name" -}}
{{- if .Values.nameOverride -}}
{{ .Values.nameOverride }}
{{- else if and .Values.bitnami (eq .Chart.Name "ringkeeper") -}}
zookeeper
{{- else -}}
{{ .Chart.Name }}
{{- end -}}
{{- end -}}

{{- define "ringkeeper.longName" -}}
{{- $name := include "ringkeeper.name" . -}}
{{- $prefixed := ternary .Release.Name (printf "%s-%s" .Release.Name $name) (contains $name .Release.Name) -}}
{{- default $prefixed .Values.fullnameOverride -}}
{{- end -}}

{{/* The name of the StatefulSet and of the clients' Service. It leaves room for the suffixes of the other resources. */}}
{{- define "ringkeeper.fullname" -}}
{{- include "ringkeeper.longName" . | trunc 45 | trimSuffix "-" -}}
{{- end -}}

{{/* The Service that gives each member a name. */}}
{{- define "ringkeeper.membersService" -}}
{{ include "ringkeeper.fullname" . }}-{{ if .Values.bitnami }}headless{{ else }}members{{ end }}
{{- end -}}

{{/* Selects the release's resources. The value is the full name, so one label tells the ensembles of a namespace apart. */}}
{{- define "ringkeeper.selector" -}}
app.kubernetes.io/name: {{ include "ringkeeper.fullname" . }}
{{- end -}}

{{/* Selects the members' pods, as the entries of a mapping on one line. During a takeover, it also selects Bitnami's. */}}
{{- define "ringkeeper.podSelector" -}}
{{- if .Values.bitnami -}}
app.kubernetes.io/name: {{ include "ringkeeper.name" . | quote }}, app.kubernetes.io/instance: {{ quote .Release.Name }}, app.kubernetes.io/component: zookeeper
{{- else -}}
{{ include "ringkeeper.selector" . }}
{{- end -}}
{{- end -}}

{{/* Selects the pods of the hooks, the backups and the test, which must not receive clients. */}}
{{- define "ringkeeper.jobSelector" -}}
app.kubernetes.io/name: {{ include "ringkeeper.fullname" . }}-jobs
{{- end -}}

{{- define "ringkeeper.labels" -}}
{{ include "ringkeeper.selector" . }}
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- with omit (default dict .Values.commonLabels) "app.kubernetes.io/name" "app.kubernetes.io/instance" }}
{{ toYaml . }}
{{- end }}
{{- end -}}

{{/* Whether hooks change the member list. While ZooKeeper can be a member, the list is fixed, as Bitnami's is. */}}
{{- define "ringkeeper.scales" -}}
{{- if and .Values.scaling.enabled (not (include "ringkeeper.migration" .)) }}true{{ end -}}
{{- end -}}

{{/* The value of RINGKEEPER_MIGRATE, if there is one. */}}
{{- define "ringkeeper.migration" -}}
{{- get (dict "takeover" "from-zookeeper" "return" "to-zookeeper") (default "" .Values.bitnami) -}}
{{- end -}}

{{/* What follows the pod's name in a member's host name. A fixed list has short names, which work in any namespace. */}}
{{- define "ringkeeper.domain" -}}
{{- include "ringkeeper.membersService" . -}}
{{- if .Values.bitnami -}}
.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain | default "cluster.local" }}
{{- else if .Values.scaling.enabled -}}
.{{ .Release.Namespace }}.svc
{{- end -}}
{{- end -}}

{{- define "ringkeeper.image" -}}
{{- $image := .Values.image -}}
{{- $registry := default $image.registry (.Values.global).imageRegistry -}}
{{- $tag := include "ringkeeper.text" (default .Chart.AppVersion $image.tag) -}}
{{- with $registry }}{{ . }}/{{ end }}{{ $image.repository }}
{{- if $image.digest }}@{{ $image.digest }}{{ else if ne $tag "latest" }}:{{ $tag }}{{ end }}
{{- end -}}

{{/* A value as text. Helm reads each number as a float, and would print a large one with an exponent. */}}
{{- define "ringkeeper.text" -}}
{{- if kindIs "string" . }}{{ . }}{{ else }}{{ toJson . }}{{ end -}}
{{- end -}}

{{/* The Secret with the super user's password, or nothing if there is no super user. */}}
{{- define "ringkeeper.superSecret" -}}
{{- if .Values.superUser.existingSecret -}}
{{ .Values.superUser.existingSecret }}
{{- else if or .Values.scaling.enabled (include "ringkeeper.hasBackups" .) -}}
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

{{/* Whether the members check their starts and stops. `--reuse-values` leaves out the defaults of a newer chart. */}}
{{- define "ringkeeper.hasMemberChecks" -}}
{{- if dig "memberChecks" "enabled" true .Values.AsMap }}true{{ end -}}
{{- end -}}

{{/* Whether the members start through scripts/start.sh. */}}
{{- define "ringkeeper.hasStartScript" -}}
{{- $tls := or .Values.tls.client.existingSecret .Values.tls.members.existingSecret -}}
{{- if or (include "ringkeeper.hasMemberChecks" .) (include "ringkeeper.superSecret" .) $tls .Values.bitnami }}true{{ end -}}
{{- end -}}
