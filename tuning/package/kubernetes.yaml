# A three-member ensemble for Kubernetes, in any namespace. Clients connect to ringkeeper:2181.
#
# Set `image` to the image that you built from the Containerfile, and run:
#   kubectl apply -f tuning/package/kubernetes.yaml

# Gives each member a DNS name. A ServiceMonitor that selects this Service also scrapes members that are not ready.
apiVersion: v1
kind: Service
metadata:
  name: ringkeeper-members
  labels: { app.kubernetes.io/name: ringkeeper, app.kubernetes.io/component: members }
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
  labels: { app.kubernetes.io/name: ringkeeper, app.kubernetes.io/component: clients }
spec:
  selector: { app.kubernetes.io/name: ringkeeper }
  ports:
    - { name: client, port: 2181 }
---
# Draining nodes never takes the quorum away.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: ringkeeper
spec:
  maxUnavailable: 1
  selector:
    matchLabels: { app.kubernetes.io/name: ringkeeper }
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: ringkeeper
spec:
  serviceName: ringkeeper-members
  # ZOO_SERVERS must list exactly these pods.
  replicas: 3
  # The default policy would wait for the first pod, which cannot become ready alone.
  podManagementPolicy: Parallel
  # An update replaces one pod at a time. It continues when that pod is ready.
  updateStrategy: { type: RollingUpdate }
  minReadySeconds: 10
  selector:
    matchLabels: { app.kubernetes.io/name: ringkeeper }
  template:
    metadata:
      labels: { app.kubernetes.io/name: ringkeeper }
    spec:
      affinity:
        # Two members on one node would fail together.
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: { app.kubernetes.io/name: ringkeeper }
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        # On OpenShift, remove these three ids.
        runAsUser: 1000
        runAsGroup: 1000
        fsGroup: 1000
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: { type: RuntimeDefault }
      # Includes preStop. A graceful shutdown completes in-flight requests and transfers leadership.
      terminationGracePeriodSeconds: 125
      containers:
        - name: ringkeeper
          image: ringkeeper
          imagePullPolicy: IfNotPresent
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
            # On the admin port, other pods get only health checks and metrics. Use `kubectl port-forward` for the rest.
            - { name: ZOO_CFG_EXTRA, value: quorumListenOnAllIPs=true ringkeeper.admin.loopbackOnly=true }
          ports:
            - { name: client, containerPort: 2181 }
            - { name: quorum, containerPort: 2888 }
            - { name: election, containerPort: 3888 }
            - { name: admin, containerPort: 8080 }
          # A member must not stop while DNS returns the old address of the pod that was replaced before it. CoreDNS caches for 30 s.
          # minReadySeconds cannot ensure that: node drains ignore it, and so do many releases with the Parallel policy.
          lifecycle:
            preStop:
              exec: { command: [sleep, "35"] }
          # Kubernetes ignores the image's health check. The next two probes have its interval and its tolerance.
          # The first allows an hour for loading the data.
          startupProbe:
            httpGet: { path: /live, port: admin }
            periodSeconds: 5
            timeoutSeconds: 5
            failureThreshold: 720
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
          # There is no CPU limit, because throttling would delay every request.
          resources:
            requests: { cpu: 500m, memory: 1Gi }
            limits: { memory: 1Gi }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: conf, mountPath: /conf }
            - { name: data, mountPath: /data }
      volumes:
        - { name: conf, emptyDir: {} }
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: { storage: 10Gi }
