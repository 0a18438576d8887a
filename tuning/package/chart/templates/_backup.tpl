{{/* The values under `backup`. With `--reuse-values`, Helm leaves out the defaults that the release's last chart lacked. */}}
{{- define "ringkeeper.backupValues" -}}
{{- $remote := dict "path" "" "existingSecret" "" "image" "docker.io/rclone/rclone:1.73.3" -}}
{{- $defaults := dict "remote" $remote "deadlineSeconds" 3000 "alertAfterSeconds" 10800 -}}
{{- merge (deepCopy .Values.backup) $defaults | toYaml -}}
{{- end -}}

{{/* The names of the CronJobs, by their destination. A CronJob's name can have 52 characters. */}}
{{- define "ringkeeper.backupJobs" -}}
{{- if .Values.backup.existingClaim }}
claim: {{ include "ringkeeper.fullname" . }}-backup
{{- end }}
{{- if (.Values.backup.remote).path }}
remote: {{ include "ringkeeper.fullname" . }}-upload
{{- end }}
{{- end -}}

{{- define "ringkeeper.hasBackups" -}}
{{- if include "ringkeeper.backupJobs" . }}true{{ end -}}
{{- end -}}

{{- define "ringkeeper.isRestoring" -}}
{{- if or .Values.restore.existingClaim .Values.restore.fromRemote }}true{{ end -}}
{{- end -}}

{{/* The Secret with a generated certificate for the admin port, or nothing if the backups need none. */}}
{{- define "ringkeeper.adminSecret" -}}
{{- $hasCertificate := or .Values.tls.members.existingSecret .Values.tls.client.existingSecret -}}
{{- if and (include "ringkeeper.hasBackups" .) (not $hasCertificate) -}}
{{ include "ringkeeper.fullname" . }}-admin-tls
{{- end -}}
{{- end -}}

{{/* The resources of a backup's containers. The tree fits into a member's memory, and verifying needs two trees. */}}
{{- define "ringkeeper.backupResources" -}}
{{- $limits := omit (default dict .Values.jobResources.limits) "memory" -}}
{{- with (.Values.resources.limits).memory -}}
{{- $memory := ternary . (toJson .) (kindIs "string" .) -}}
{{- $number := regexFind "^[0-9.]+" $memory -}}
{{- $_ := set $limits "memory" (print (mulf $number 2 | toJson) (trimPrefix $number $memory)) -}}
{{- end -}}
{{- $default := merge (dict "limits" $limits) (omit .Values.jobResources "limits") -}}
{{- default $default .Values.backup.resources | toYaml -}}
{{- end -}}

{{/* A container that runs scripts/remote.sh. It takes `root`, the `action`, the `folder` in the remote, and the local `directory`. */}}
{{- define "ringkeeper.rcloneContainer" -}}
{{- $remote := (include "ringkeeper.backupValues" .root | fromYaml).remote -}}
{{- /* Kubernetes expands $(NAME), and reduces $$ to $. */ -}}
{{- $path := printf "%s/%s" (trimSuffix "/" $remote.path) .folder | replace "$" "$$" -}}
- name: {{ .action }}
  image: {{ quote $remote.image }}
  imagePullPolicy: {{ .root.Values.image.pullPolicy }}
  securityContext: {{- toYaml .root.Values.securityContext | nindent 4 }}
  command: {{ list "sh" "/scripts/remote.sh" .action $path .directory | toJson }}
  terminationMessagePolicy: FallbackToLogsOnError
  resources: {{- toYaml .root.Values.jobResources | nindent 4 }}
  volumeMounts:
    - { name: scripts, mountPath: /scripts }
    - { name: rclone, mountPath: /rclone, readOnly: true }
    - { name: backup, mountPath: /backup }
    {{- if eq .action "fetch" }}
    - { name: data, mountPath: /data, readOnly: true }
    {{- end }}
{{- end -}}

{{/* The volumes of such a container. */}}
{{- define "ringkeeper.rcloneVolumes" -}}
- { name: rclone, secret: { secretName: {{ quote .Values.backup.remote.existingSecret }} } }
- { name: backup, emptyDir: {} }
{{- end -}}

{{/* The backup's folder on the claim or in the remote. */}}
{{- define "ringkeeper.restoreFolder" -}}
{{- $from := default (include "ringkeeper.fullname" .) .Values.restore.from -}}
{{- if and .Values.restore.fromRemote (not (contains "/" $from)) }}{{ .Release.Namespace }}/{{ end }}{{ $from }}
{{- end -}}

{{/* The next four are what a restore adds to the member's pod. */}}
{{- define "ringkeeper.restoreInitContainers" -}}
{{- if .Values.restore.fromRemote -}}
{{- $folder := include "ringkeeper.restoreFolder" . -}}
{{ include "ringkeeper.rcloneContainer" (dict "root" . "action" "fetch" "folder" $folder "directory" (print "/backup/" $folder)) }}
{{- end -}}
{{- end -}}

{{- define "ringkeeper.restoreVariables" -}}
{{- if include "ringkeeper.isRestoring" . -}}
- { name: RESTORE_FROM, value: {{ include "ringkeeper.restoreFolder" . | quote }} }
- { name: RESTORE_AT, value: {{ quote .Values.restore.at }} }
{{- end -}}
{{- end -}}

{{- define "ringkeeper.restoreMounts" -}}
{{- if include "ringkeeper.isRestoring" . -}}
- { name: backup, mountPath: /backup }
{{- end -}}
{{- end -}}

{{- define "ringkeeper.restoreVolumes" -}}
{{- if .Values.restore.fromRemote -}}
{{ include "ringkeeper.rcloneVolumes" . }}
{{- else if .Values.restore.existingClaim -}}
- { name: backup, persistentVolumeClaim: { claimName: {{ quote .Values.restore.existingClaim }} } }
{{- end -}}
{{- end -}}
