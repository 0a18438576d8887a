{{/* The fields that the pods of the members and of the jobs share. */}}
{{- define "ringkeeper.podFields" -}}
{{- $context := .Values.podSecurityContext -}}
{{- if .Capabilities.APIVersions.Has "security.openshift.io/v1" -}}
{{- $context = omit $context "runAsUser" "runAsGroup" "fsGroup" -}}
{{- end -}}
automountServiceAccountToken: false
enableServiceLinks: false
securityContext: {{- toYaml $context | nindent 2 }}
{{- range $field := list "imagePullSecrets" "serviceAccountName" "nodeSelector" "tolerations" "priorityClassName" }}
{{- with get $.Values $field }}
{{ dict $field . | toYaml }}
{{- end }}
{{- end }}
{{- end -}}

{{- define "ringkeeper.containerFields" -}}
image: {{ include "ringkeeper.image" . }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
securityContext: {{- toYaml .Values.securityContext | nindent 2 }}
{{- end -}}

{{/* The Secrets that a pod mounts, by the name of their volume. A dash in that name is a slash in the path. */}}
{{- define "ringkeeper.secrets" -}}
super: {{ include "ringkeeper.superSecret" . | quote }}
tls-client: {{ .Values.tls.client.existingSecret | quote }}
tls-members: {{ .Values.tls.members.existingSecret | quote }}
sasl: {{ .Values.sasl.existingSecret | quote }}
{{- end -}}

{{- define "ringkeeper.secretMounts" -}}
{{- range $volume, $secret := include "ringkeeper.secrets" . | fromYaml }}
{{- if $secret }}
- { name: {{ $volume }}, mountPath: /{{ $volume | replace "-" "/" }}, readOnly: true }
{{- end }}
{{- end }}
{{- end -}}

{{- define "ringkeeper.secretVolumes" -}}
{{- range $volume, $secret := include "ringkeeper.secrets" . | fromYaml }}
{{- if $secret }}
- { name: {{ $volume }}, secret: { secretName: {{ quote $secret }} } }
{{- end }}
{{- end }}
{{- end -}}

{{/* The template of a pod that runs a script once. It takes `root`, `arguments`, and optionally a `claim` for /backup. */}}
{{- define "ringkeeper.jobPod" -}}
{{- $root := .root -}}
metadata:
  labels:
    {{- include "ringkeeper.jobSelector" $root | nindent 4 }}
    {{- with $root.Values.commonLabels }}{{ toYaml . | nindent 4 }}{{ end }}
spec:
  restartPolicy: Never
  terminationGracePeriodSeconds: 1
  {{- include "ringkeeper.podFields" $root | nindent 2 }}
  containers:
    - name: ringkeeper
      {{- include "ringkeeper.containerFields" $root | nindent 6 }}
      command: {{ prepend .arguments "bash" | toJson }}
      terminationMessagePolicy: FallbackToLogsOnError
      resources: {{- toYaml $root.Values.jobResources | nindent 8 }}
      volumeMounts:
        - { name: conf, mountPath: /conf }
        - { name: scripts, mountPath: /scripts }
        {{- with include "ringkeeper.secretMounts" $root }}{{ trim . | nindent 8 }}{{ end }}
        {{- if .claim }}
        - { name: backup, mountPath: /backup }
        {{- end }}
  volumes:
    - { name: conf, emptyDir: { medium: Memory } }
    - { name: scripts, configMap: { name: {{ include "ringkeeper.fullname" $root }}-scripts } }
    {{- with include "ringkeeper.secretVolumes" $root }}{{ trim . | nindent 4 }}{{ end }}
    {{- with .claim }}
    - { name: backup, persistentVolumeClaim: { claimName: {{ quote . }} } }
    {{- end }}
{{- end -}}
