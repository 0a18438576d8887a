{{- $name := printf "%s-zookeeper" .Release.Name -}}
{{- $labels := dict "app.kubernetes.io/name" "zookeeper" "app.kubernetes.io/component" "zookeeper" -}}
{{- $labels = set $labels "app.kubernetes.io/instance" .Release.Name | toJson -}}
{{- $volumes := dict "data" "/bitnami/zookeeper" -}}
{{- with .Values.dataLogDir }}{{ $_ := set $volumes "data-log" . }}{{ end -}}
apiVersion: v1
kind: ServiceAccount
metadata: { name: {{ $name }} }
---
apiVersion: v1
kind: ConfigMap
metadata: { name: {{ $name }}-scripts }
data:
  setup.sh: exec /entrypoint.sh
{{- range $service := list $name (printf "%s-headless" $name) }}
---
apiVersion: v1
kind: Service
metadata: { name: {{ $service }} }
spec:
  {{- if ne $service $name }}
  clusterIP: None
  publishNotReadyAddresses: true
  {{- end }}
  selector: {{ $labels }}
  ports:
    - { name: tcp-client, port: 2181, targetPort: client }
    - { name: tcp-follower, port: 2888, targetPort: follower }
    - { name: tcp-election, port: 3888, targetPort: election }
{{- end }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: { name: {{ $name }} }
spec:
  serviceName: {{ $name }}-headless
  replicas: {{ .Values.replicaCount }}
  podManagementPolicy: Parallel
  selector: { matchLabels: {{ $labels }} }
  template:
    metadata: { labels: {{ $labels }} }
    spec:
      serviceAccountName: {{ $name }}
      automountServiceAccountToken: false
      securityContext: { fsGroup: 1001, fsGroupChangePolicy: Always }
      containers:
        - name: zookeeper
          image: {{ .Values.image }}
          command: [bash, /scripts/setup.sh]
          resources: { requests: { cpu: 100m } }
          securityContext:
            runAsUser: 1001
            runAsGroup: 1001
            runAsNonRoot: true
            allowPrivilegeEscalation: false
            capabilities: { drop: [ALL] }
            seccompProfile: { type: RuntimeDefault }
          env:
            - { name: ZOO_DATA_LOG_DIR, value: {{ quote .Values.dataLogDir }} }
            - { name: ZOO_4LW_COMMANDS_WHITELIST, value: "srvr, mntr, ruok" }
            - name: ZOO_SERVERS
              value: >-
                {{- range $ordinal := until (int .Values.replicaCount) }}
                {{ $name }}-{{ $ordinal }}.{{ $name }}-headless.{{ $.Release.Namespace }}.svc.cluster.local:2888:3888::{{ add1 $ordinal }}
                {{- end }}
          ports:
            - { name: client, containerPort: 2181 }
            - { name: follower, containerPort: 2888 }
            - { name: election, containerPort: 3888 }
          # It passes before the member has a leader.
          readinessProbe:
            exec: { command: [bash, -c, "echo ruok | nc -w 2 127.0.0.1 2181 | grep imok"] }
            initialDelaySeconds: 5
            periodSeconds: 10
            timeoutSeconds: 5
          volumeMounts:
            - { name: scripts, mountPath: /scripts/setup.sh, subPath: setup.sh }
            - { name: conf, mountPath: /opt/bitnami/zookeeper/conf }
            {{- range $volume, $path := $volumes }}
            - { name: {{ $volume }}, mountPath: {{ $path }} }
            {{- end }}
      volumes:
        - { name: scripts, configMap: { name: {{ $name }}-scripts } }
        - { name: conf, emptyDir: {} }
  volumeClaimTemplates:
    {{- range keys $volumes | sortAlpha }}
    - metadata: { name: {{ . }} }
      spec:
        accessModes: [ReadWriteOnce]
        resources: { requests: { storage: 8Gi } }
    {{- end }}
