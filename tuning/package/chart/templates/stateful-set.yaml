{{- $name := include "ringkeeper.fullname" . -}}
{{- $selector := include "ringkeeper.selector" . -}}
{{- $hasScript := include "ringkeeper.hasStartScript" . -}}
{{- $client := .Values.tls.client -}}
{{- $persistence := .Values.persistence -}}
{{- $stages := dict "tls" (include "ringkeeper.memberTlsStage" .) "sasl" .Values.sasl.members.stage -}}
{{- $annotations := ternary (dict "ringkeeper/scaling" "enabled") dict .Values.scaling.enabled -}}
{{- range $kind, $stage := $stages -}}
{{- if ne $stage "disabled" }}{{ $_ := set $annotations (printf "ringkeeper/member-%s" $kind) $stage }}{{ end -}}
{{- end -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  labels: {{- include "ringkeeper.labels" . | nindent 4 }}
  {{- with $annotations }}
  # The next upgrade checks its values against these.
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  serviceName: {{ $name }}-members
  # The member list must have exactly these pods, so do not use `kubectl scale`.
  replicas: {{ .Values.replicaCount }}
  # The default policy would wait for the first pod, which cannot become ready alone.
  podManagementPolicy: Parallel
  # An update replaces one pod at a time. It continues when that pod is ready.
  {{- if .Values.scaling.enabled }}
  # With the partition, a pod that is deleted during a stalled update returns with the new template.
  updateStrategy: { type: RollingUpdate, rollingUpdate: { partition: 0 } }
  {{- else }}
  updateStrategy: { type: RollingUpdate }
  {{- end }}
  selector:
    matchLabels: { {{ $selector }} }
  template:
    metadata:
      labels:
        {{- include "ringkeeper.labels" . | nindent 8 }}
        {{- with .Values.podLabels }}{{ toYaml . | nindent 8 }}{{ end }}
      {{- with .Values.podAnnotations }}
      annotations: {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      affinity:
        {{- if .Values.affinity }}
        {{- toYaml .Values.affinity | nindent 8 }}
        {{- else }}
        # Two members on one node would fail together.
        podAntiAffinity:
          {{- if eq .Values.podAntiAffinity "hard" }}
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: { {{ $selector }} }
          {{- else }}
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: { {{ $selector }} }
          {{- end }}
        {{- end }}
      {{- if .Values.topologySpreadConstraints }}
      topologySpreadConstraints: {{- toYaml .Values.topologySpreadConstraints | nindent 8 }}
      {{- else if .Values.spreadOverZones }}
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: { {{ $selector }} }
      {{- end }}
      {{- if not (.Capabilities.APIVersions.Has "security.openshift.io/v1") }}
      # On OpenShift, remove runAsUser, runAsGroup and fsGroup.
      {{- end }}
      {{- include "ringkeeper.podFields" . | nindent 6 }}
      # Includes preStop. A graceful shutdown completes in-flight requests and transfers leadership.
      terminationGracePeriodSeconds: {{ add .Values.preStopSeconds .Values.shutdownSeconds }}
      containers:
        - name: ringkeeper
          {{- include "ringkeeper.containerFields" . | nindent 10 }}
          command:
            - sh
            - -c
            - ZOO_MY_ID=$((${POD_NAME##*-} + 1)) exec {{ if $hasScript }}bash /scripts/start.sh{{ else }}/docker-entrypoint.sh ringkeeper server{{ end }}
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef: { fieldPath: metadata.name }
            {{- if not .Values.scaling.enabled }}
            - name: ZOO_SERVERS
              value: >-
                {{- range $ordinal := until (int .Values.replicaCount) }}
                server.{{ add1 $ordinal }}={{ $name }}-{{ $ordinal }}.{{ $name }}-members:2888:3888{{ if $client.plaintext }};2181{{ end }}
                {{- end }}
            {{- end }}
            - { name: ZOO_DATA_LOG_DIR, value: {{ ternary "/datalog" "/data" $persistence.log.enabled }} }
            - { name: ZOO_INIT_LIMIT, value: "10" }
            - { name: ZOO_SYNC_LIMIT, value: "5" }
            # The web page reads the other members' latencies with mntr.
            - { name: ZOO_4LW_COMMANDS_WHITELIST, value: "srvr,mntr" }
            # When a pod starts, DNS may not know its name yet, or may return its previous address.
            # With loopbackOnly, other pods get only health checks and metrics. Use `kubectl port-forward` for the rest.
            - { name: ZOO_CFG_EXTRA, value: {{ include "ringkeeper.settings" . | quote }} }
            {{- with include "ringkeeper.properties" . }}
            - { name: SERVER_JVMFLAGS, value: {{ quote . }} }
            {{- end }}
            {{- if not $client.plaintext }}
            # These are for `kubectl exec`.
            - { name: RINGKEEPER_CONNECT, value: "$(POD_NAME).{{ include "ringkeeper.domain" . }}:2281" }
            - { name: RINGKEEPER_TLS, value: /tls/client/ca.crt }
            - { name: RINGKEEPER_TLS_KEY, value: /conf/client.pem }
            {{- end }}
            {{- if .Values.sasl.required }}
            - { name: RINGKEEPER_AUTH_FILE, value: /conf/super.auth }
            {{- end }}
            {{- if .Values.restore.existingClaim }}
            - { name: RESTORE_FROM, value: {{ default $name .Values.restore.from | quote }} }
            - { name: RESTORE_AT, value: {{ quote .Values.restore.at }} }
            {{- end }}
            {{- with .Values.extraEnv }}{{ toYaml . | nindent 12 }}{{ end }}
          ports:
            {{- if $client.plaintext }}
            - { name: client, containerPort: 2181 }
            {{- end }}
            {{- if $client.existingSecret }}
            - { name: client-tls, containerPort: 2281 }
            {{- end }}
            - { name: quorum, containerPort: 2888 }
            - { name: election, containerPort: 3888 }
            - { name: admin, containerPort: 8080 }
          # The Service needs a moment to stop sending clients to a terminating pod.
          lifecycle:
            preStop:
              exec: { command: [sleep, {{ quote .Values.preStopSeconds }}] }
          # Kubernetes ignores the image's health check. The next two probes have its tolerances.
          # The first allows an hour for loading the data.
          startupProbe:
            httpGet: { path: /live, port: admin }
            periodSeconds: 1
            timeoutSeconds: 5
            failureThreshold: 3600
          # /live does not depend on a quorum, which a restart would not bring back.
          livenessProbe:
            httpGet: { path: /live, port: admin }
            periodSeconds: 5
            timeoutSeconds: 5
            failureThreshold: 18
          readinessProbe:
            httpGet: { path: /ready, port: admin }
            periodSeconds: 2
            timeoutSeconds: 2
          resources: {{- toYaml .Values.resources | nindent 12 }}
          volumeMounts:
            - { name: conf, mountPath: /conf }
            - { name: data, mountPath: /data }
            {{- if $persistence.log.enabled }}
            - { name: log, mountPath: /datalog }
            {{- end }}
            {{- if $hasScript }}
            - { name: scripts, mountPath: /scripts }
            {{- end }}
            {{- with include "ringkeeper.secretMounts" . }}{{ trim . | nindent 12 }}{{ end }}
            {{- if .Values.restore.existingClaim }}
            - { name: backup, mountPath: /backup }
            {{- end }}
            {{- with .Values.extraVolumeMounts }}{{ toYaml . | nindent 12 }}{{ end }}
      volumes:
        {{- if $hasScript }}
        # It has keys and passwords.
        - { name: conf, emptyDir: { medium: Memory } }
        - { name: scripts, configMap: { name: {{ $name }}-scripts } }
        {{- else }}
        - { name: conf, emptyDir: {} }
        {{- end }}
        {{- with include "ringkeeper.secretVolumes" . }}{{ trim . | nindent 8 }}{{ end }}
        {{- with .Values.restore.existingClaim }}
        - { name: backup, persistentVolumeClaim: { claimName: {{ quote . }} } }
        {{- end }}
        {{- with .Values.extraVolumes }}{{ toYaml . | nindent 8 }}{{ end }}
  volumeClaimTemplates:
    {{- $volumes := dict "data" $persistence }}
    {{- if $persistence.log.enabled }}{{ $_ := set $volumes "log" $persistence.log }}{{ end }}
    {{- range $volume, $claim := $volumes }}
    - metadata:
        name: {{ $volume }}
      spec:
        accessModes: [ReadWriteOnce]
        {{- with $claim.storageClass }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests: { storage: {{ $claim.size }} }
    {{- end }}
