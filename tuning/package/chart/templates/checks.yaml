{{- /* Refuses values that contradict each other, and steps that are unsafe for the running ensemble. It renders nothing. */ -}}
{{- $name := include "ringkeeper.fullname" . -}}
{{- $count := int .Values.replicaCount -}}
{{- $sasl := .Values.sasl -}}

{{- if eq $count 2 -}}
{{- fail "replicaCount=2 tolerates no failure, and every restart would stop the ensemble. Use 1 or 3." -}}
{{- end -}}
{{- if and (not .Values.tls.client.plaintext) (not .Values.tls.client.existingSecret) -}}
{{- fail "tls.client.plaintext=false would leave no client port. Set tls.client.existingSecret." -}}
{{- end -}}
{{- if and (not .Values.tls.members.existingSecret) (has .Values.tls.members.stage (list "accepted" "used")) -}}
{{- fail "tls.members.stage has no effect without a certificate. Set tls.members.existingSecret." -}}
{{- end -}}
{{- if and (not $sasl.existingSecret) (or $sasl.required (ne $sasl.members.stage "disabled")) -}}
{{- fail "sasl.required and sasl.members.stage need a login file. Set sasl.existingSecret." -}}
{{- end -}}
{{- if and $sasl.required (not (include "ringkeeper.superSecret" .)) -}}
{{- fail "With sasl.required, the chart's jobs log in as the super user. Set superUser.existingSecret." -}}
{{- end -}}
{{- if and .Values.metrics.prometheusRule.enabled (not .Values.metrics.serviceMonitor.enabled) -}}
{{- fail "The alert rules select the job of the ServiceMonitor. Set metrics.serviceMonitor.enabled=true." -}}
{{- end -}}

{{- $isAdminPortAccepted := or .Values.networkPolicy.enabled (hasKey .Values.config "ringkeeper.admin.loopbackOnly") -}}
{{- if and .Values.backup.existingClaim (not $isAdminPortAccepted) -}}
{{- fail "Backups open the admin port, through which a pod that changes the ACL of / could download or replace all data. Set networkPolicy.enabled=true. Or set an ACL on / and add `ringkeeper.admin.loopbackOnly: false` to config." -}}
{{- end -}}

{{- if .Values.restore.existingClaim -}}
{{- if or (ne $count 1) (not .Values.scaling.enabled) -}}
{{- fail "A restore needs replicaCount=1 and scaling.enabled=true. To add members afterwards, set restore.existingClaim to nothing in the same upgrade." -}}
{{- end -}}
{{- end -}}

{{- /* `helm template` sees no cluster, and skips the rest. */ -}}
{{- $used := list -}}
{{- $spare := list -}}
{{- range (lookup "v1" "PersistentVolumeClaim" .Release.Namespace "").items -}}
{{- if regexMatch (printf "^data-%s-[0-9]+$" $name) .metadata.name -}}
{{- if lt (.metadata.name | splitList "-" | last | int) $count -}}
{{- $used = append $used .metadata.name -}}
{{- else -}}
{{- $spare = append $spare .metadata.name -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- $live := lookup "apps/v1" "StatefulSet" .Release.Namespace $name -}}
{{- $isNewEnsemble := or .Values.restore.existingClaim (not (or $live $used)) -}}
{{- if and $spare $isNewEnsemble -}}
{{- fail (printf "The claims %s may have the data of an earlier ensemble, which could run beside the new one after scaling. Install with the earlier replicaCount, use another release name, or uninstall this release and delete its claims first." (join ", " $spare)) -}}
{{- end -}}

{{- with $live -}}
{{- $annotations := default dict .metadata.annotations -}}
{{- $liveCount := int .spec.replicas -}}

{{- if ne (hasKey $annotations "ringkeeper/scaling") $.Values.scaling.enabled -}}
{{- fail (printf "scaling.enabled cannot change after the installation. Set it to %t." (not $.Values.scaling.enabled)) -}}
{{- end -}}
{{- if and (not $.Values.scaling.enabled) (ne $liveCount 0) (ne $liveCount $count) -}}
{{- fail (printf "With scaling.enabled=false, two member lists could form two quorums. Keep replicaCount=%d." $liveCount) -}}
{{- end -}}

{{- $stages := list "disabled" "accepted" "used" "required" -}}
{{- $ranks := dict "disabled" 0 "accepted" 1 "used" 2 "required" 3 -}}
{{- $isRolledOut := and (eq (int .status.updatedReplicas) $liveCount) (eq (int .status.readyReplicas) $liveCount) -}}
{{- range $kind, $stage := dict "tls" (include "ringkeeper.memberTlsStage" $) "sasl" $sasl.members.stage -}}
{{- $from := get $ranks (get $annotations (printf "ringkeeper/member-%s" $kind) | default "disabled") -}}
{{- $step := sub (get $ranks $stage) $from -}}
{{- if and (gt $liveCount 1) (or (gt $step 1) (lt $step -1)) -}}
{{- $next := index $stages (add $from (ternary 1 -1 (gt $step 0))) -}}
{{- fail (printf "Members in the stages %s and %s of %s cannot connect to each other. Upgrade with %s.members.stage=%s first." (index $stages $from) $stage $kind $kind $next) -}}
{{- end -}}
{{- if and (gt $liveCount 1) (gt $step 0) (not $isRolledOut) -}}
{{- fail (printf "The next stage of %s needs all members to have the current one. Wait for: kubectl rollout status --namespace %s statefulset/%s" $kind $.Release.Namespace $name) -}}
{{- end -}}
{{- end -}}
{{- end -}}
