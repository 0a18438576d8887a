# The manual's page docs/operating/kubernetes.md explains these values.

image:
  registry: ""
  repository: ringkeeper
  # The default is the chart's version.
  tag: ""
  digest: ""
  pullPolicy: IfNotPresent
imagePullSecrets: []

nameOverride: ""
fullnameOverride: ""

# The number of members: 1, or 3 and more. An even number tolerates no more failures than the odd number below it.
replicaCount: 3

scaling:
  # Lets `helm upgrade` change replicaCount, with hooks that add and remove members. Without it, the member list is fixed, and the
  # chart needs neither hooks nor a super user. It cannot be changed after the installation.
  enabled: true
  # How long a hook waits for the members. Keep it below helm's --timeout, so that helm prints the hook's reason.
  timeoutSeconds: 240

# Settings of zoo.cfg, such as `maxClientCnxns: 200`. A change restarts the members one at a time.
# The chart itself sets the directories, the ports, the member list, reconfigEnabled and standaloneEnabled.
config: {}

# There is no CPU limit, because throttling would delay every request. The memory limit also sets the limit on the data.
resources:
  requests: { cpu: 500m, memory: 1Gi }
  limits: { memory: 1Gi }

# Kubernetes does not let these change after the installation. To enlarge a volume, edit its claim.
persistence:
  size: 10Gi
  storageClass: ""
  # A volume of its own for the transaction log.
  log:
    enabled: false
    size: 10Gi
    storageClass: ""

# `hard` puts each member on another node, and `soft` only prefers that. `affinity` replaces both.
podAntiAffinity: hard
affinity: {}
# Prefers to spread the members evenly over zones. `topologySpreadConstraints` replaces that.
spreadOverZones: true
topologySpreadConstraints: []
nodeSelector: {}
tolerations: []
priorityClassName: ""

superUser:
  # A Secret with the key `password`, for the user `super`. By default, the chart generates one for scaling and for backups.
  existingSecret: ""

# Each Secret has the keys tls.crt, tls.key and ca.crt. The members load a renewed one without a restart.
tls:
  client:
    # Opens port 2281.
    existingSecret: ""
    # Whether clients must present a certificate: need, want or none.
    clientAuth: need
    # Whether port 2181 stays open.
    plaintext: true
  members:
    existingSecret: ""
    # In a running ensemble, go through accepted, used and required, with one upgrade for each.
    stage: required

sasl:
  # A Secret with the login file as the key jaas.conf. All its keys appear in /sasl.
  existingSecret: ""
  # Serves only clients that have authenticated. The login file must then list user_super.
  required: false
  members:
    # In a running ensemble, go through disabled, accepted, used and required, with one upgrade for each.
    stage: disabled

networkPolicy:
  enabled: false
  # The peers that may reach the client ports. The default is every pod in the namespace.
  clientsFrom:
    - podSelector: {}
  # The peers that may reach the admin port, such as Prometheus.
  metricsFrom: []

metrics:
  serviceMonitor:
    enabled: false
    interval: 15s
    labels: {}
  # The alert rules. They need the ServiceMonitor.
  prometheusRule:
    enabled: false
    labels: {}
  # A ConfigMap for Grafana's sidecar.
  dashboard:
    enabled: false
    labels: { grafana_dashboard: "1" }

backup:
  # A PersistentVolumeClaim that you have created. Setting it adds a CronJob.
  existingClaim: ""
  schedule: "0 * * * *"
  keep: 30d

restore:
  # The claim with a backup, from which a new installation with replicaCount=1 starts.
  existingClaim: ""
  # The name of the StatefulSet that made the backup, which is also its folder on the claim. The default is this release's.
  from: ""
  # A zxid such as "0x50000001a", or a time such as "2026-12-21T14:00Z".
  at: newest

# For the hooks, the backups and the test.
jobResources:
  requests: { cpu: 50m, memory: 64Mi }
  limits: { memory: 512Mi }

service:
  type: ClusterIP
  annotations: {}

podDisruptionBudget:
  enabled: true

# On OpenShift, the chart omits the three ids, because the cluster assigns them.
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 1000
  runAsGroup: 1000
  fsGroup: 1000
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: { type: RuntimeDefault }
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: { drop: [ALL] }
serviceAccountName: ""

# How long a terminating pod keeps serving, so that the Service stops sending clients to it first. With an image of 0.4.0 or
# earlier, which also needs scaling.enabled=false, use 35.
preStopSeconds: 3
# The time that a member then has to complete its requests and to hand over.
shutdownSeconds: 90

commonLabels: {}
podLabels: {}
podAnnotations: {}
extraEnv: []
extraVolumes: []
extraVolumeMounts: []
