# A three-member ensemble for Kubernetes, in any namespace. Clients connect to ringkeeper:2181.
#
# Set `image` to the image that you built from the Containerfile, and run:
#   kubectl apply -f kubernetes.yaml
#
# This file is generated from the Helm chart, with scaling.enabled=false and memberChecks.enabled=false.
---
# Gives each member a DNS name. A ServiceMonitor that selects this Service also scrapes members that are not ready.
apiVersion: v1
kind: Service
metadata:
  name: ringkeeper-members
  labels:
    app.kubernetes.io/component: members
    app.kubernetes.io/instance: ringkeeper
    app.kubernetes.io/name: ringkeeper
spec:
  clusterIP: None
  # A member is ready only when it has a leader, and the members need these names to elect one.
  publishNotReadyAddresses: true
  selector: { app.kubernetes.io/name: ringkeeper }
  ports:
    - { name: client, port: 2181 }
    - { name: quorum, port: 2888 }
    - { name: election, port: 3888 }
    - { name: metrics, port: 8080, targetPort: admin }
---
# Sends clients to the members that are ready.
apiVersion: v1
kind: Service
metadata:
  name: ringkeeper
  labels:
    app.kubernetes.io/component: clients
    app.kubernetes.io/instance: ringkeeper
    app.kubernetes.io/name: ringkeeper
spec:
  selector: { app.kubernetes.io/name: ringkeeper }
  ports:
    - { name: client, port: 2181 }
---
# Lets a node drain evict only one member at a time.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: ringkeeper
  labels:
    app.kubernetes.io/name: ringkeeper
    app.kubernetes.io/instance: "ringkeeper"
spec:
  maxUnavailable: 1
  selector:
    matchLabels: { app.kubernetes.io/name: ringkeeper }
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: ringkeeper
  labels:
    app.kubernetes.io/instance: ringkeeper
    app.kubernetes.io/name: ringkeeper
spec:
  serviceName: ringkeeper-members
  # The member list must have exactly these pods, so do not use `kubectl scale`.
  replicas: 3
  # The default policy would wait for the first pod, which cannot become ready alone.
  podManagementPolicy: Parallel
  # An update replaces one pod at a time. It continues when that pod is ready.
  updateStrategy: { type: RollingUpdate }
  selector:
    matchLabels: { app.kubernetes.io/name: ringkeeper }
  template:
    metadata:
      labels:
        app.kubernetes.io/instance: ringkeeper
        app.kubernetes.io/name: ringkeeper
    spec:
      affinity:
        # Two members on one node would fail together.
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: { app.kubernetes.io/name: ringkeeper }
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: { app.kubernetes.io/name: ringkeeper }
      # On OpenShift, remove runAsUser, runAsGroup and fsGroup.
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        fsGroup: 1000
        fsGroupChangePolicy: OnRootMismatch
        runAsGroup: 1000
        runAsNonRoot: true
        runAsUser: 1000
        seccompProfile:
          type: RuntimeDefault
      serviceAccountName: "default"
      # Includes preStop. A graceful shutdown completes in-flight requests and transfers leadership.
      terminationGracePeriodSeconds: 93
      containers:
        - name: ringkeeper
          image: ringkeeper
          imagePullPolicy: IfNotPresent
          securityContext:
            allowPrivilegeEscalation: false
            capabilities:
              drop:
              - ALL
            readOnlyRootFilesystem: true
          command:
            - sh
            - -c
            - ZOO_MY_ID=$((${POD_NAME##*-} + 1)) exec /docker-entrypoint.sh ringkeeper server
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef: { fieldPath: metadata.name }
            - name: ZOO_SERVERS
              value: >-
                server.1=ringkeeper-0.ringkeeper-members:2888:3888;2181
                server.2=ringkeeper-1.ringkeeper-members:2888:3888;2181
                server.3=ringkeeper-2.ringkeeper-members:2888:3888;2181
            - { name: ZOO_DATA_LOG_DIR, value: /data }
            - { name: ZOO_INIT_LIMIT, value: "10" }
            - { name: ZOO_SYNC_LIMIT, value: "5" }
            # The web page reads the other members' latencies with mntr.
            - { name: ZOO_4LW_COMMANDS_WHITELIST, value: "srvr,mntr" }
            # When a pod starts, DNS may not know its name yet, or may return its previous address.
            # With loopbackOnly, other pods get only health checks and metrics. Use `kubectl port-forward` for the rest.
            - { name: ZOO_CFG_EXTRA, value: "quorumListenOnAllIPs=true ringkeeper.admin.loopbackOnly=true" }
          ports:
            - { name: client, containerPort: 2181 }
            - { name: quorum, containerPort: 2888 }
            - { name: election, containerPort: 3888 }
            - { name: admin, containerPort: 8080 }
          # The Service needs a moment to stop sending clients to a terminating pod.
          lifecycle:
            preStop:
              exec: { command: [sleep, "3"] }
          livenessProbe:
            failureThreshold: 18
            httpGet:
              path: /live
              port: admin
            periodSeconds: 5
            timeoutSeconds: 5
          readinessProbe:
            httpGet:
              path: /ready
              port: admin
            periodSeconds: 2
            timeoutSeconds: 2
          startupProbe:
            failureThreshold: 3600
            httpGet:
              path: /live
              port: admin
            periodSeconds: 1
            timeoutSeconds: 5
          terminationMessagePolicy: FallbackToLogsOnError
          resources:
            limits:
              memory: 1Gi
            requests:
              cpu: 500m
              memory: 1Gi
          volumeMounts:
            - { name: conf, mountPath: /conf }
            - { name: data, mountPath: /data }
      volumes:
        - { name: conf, emptyDir: {} }
  # The fields that Kubernetes would add are written out, because tools compare this list as a whole.
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        volumeMode: Filesystem
        resources:
          requests: { storage: 10Gi }
