# See docs/operators/deployment.md.

# Build it from deploy/Dockerfile and push it to your registry.
image:
  repository: quorate
  # Default: the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
  pullSecrets: []

# The number of pods. Added pods join the cluster and share its replicas. Pods are drained before they are deleted.
replicaCount: 3
# The ordinal of the first pod. Only for installations whose first pods were removed permanently. Never lower it.
firstOrdinal: 0
# The processes in each pod. Request two CPUs and at least 640Mi in `resources` for each. `auto` counts the cores of the
# Kubernetes node, so use it only for pods that have a node to themselves. See docs/operators/operations.md.
workers: 1

# These shape a new cluster and must not be changed afterwards.
bootstrap:
  # How many of the pods create the cluster. The others join it.
  members: 3
  # Default: one for every three workers.
  shards: null
  # Replicas per shard.
  replicas: 3
  # Replace a pod that returns with an empty volume.
  autoReplace: true
  # Split a shard that grows beyond this size, or `off`. Change it later with `quorate settings auto-split=…`.
  autoSplit: 4GiB

# Rebuilds the replicas of a pod that has been down for this long on other pods. 0 turns that off.
# `quorate settings rebuild-after=…` takes precedence.
rebuildAfterSeconds: 300
# A rollout can delete a pod even while another pod is down. If a majority depends on the deleted pod, and there is no
# spare pod for a repair, it keeps serving until the other pod is back.
waitForMembers: true
# The time limit of that wait or repair. A pod on which no majority depends stops within seconds.
terminationGracePeriodSeconds: 86400

# Further node settings, such as `log: { level: debug }`. See docs/operators/configuration.md.
config: {}
# Further variables of the nodes, such as OTEL_EXPORTER_OTLP_ENDPOINT.
env: []

# Turns off TLS and tokens. Anyone who reaches a pod then controls the cluster.
insecure: false

tls:
  # A Secret with the CA that signs the pods' certificates (tls.crt, tls.key) and the CAs to trust (ca.crt).
  # Default: generated at installation.
  caSecret: ""
  # Further names and IP addresses by which clients reach the cluster.
  extraHosts: []
  # Instead of both: a Secret with ca.crt, and POD.crt and POD.key for every pod.
  nodeSecret: ""

auth:
  # A Secret with root.token, monitor.token and, if backups are enabled, backup.token. Default: generated at installation.
  tokenSecret: ""

persistence:
  size: 20Gi
  # Default: the default storage class.
  storageClass: ""

# Serves the Redis protocol on port 7201 of the pods and the Service, with the same TLS and tokens. See docs/redis.md.
redis:
  enabled: true

service:
  type: ClusterIP
  annotations: {}
clusterDomain: cluster.local

# A node sizes its caches from the memory limit, or from `config.memory` if that is lower.
# A CPU limit would pause it and cause elections.
resources:
  requests: { cpu: 500m, memory: 2Gi }
  limits: { memory: 2Gi }

# Where a pod finds its topology.kubernetes.io/zone, by which the replicas of a shard are kept apart.
#   pod:  in its own label, which Kubernetes sets from 1.35 on. This needs no permission.
#   node: in the label of its Kubernetes node. The chart creates a ClusterRole that may get nodes.
#   auto: `pod` from Kubernetes 1.35 on, otherwise `node`.
zoneFrom: auto
# Spreads the pods over each topology key: DoNotSchedule requires it, ScheduleAnyway prefers it.
topologySpread:
  kubernetes.io/hostname: ScheduleAnyway
  topology.kubernetes.io/zone: ScheduleAnyway
affinity: {}
nodeSelector: {}
tolerations: []
priorityClassName: ""
podAnnotations: {}
podLabels: {}

podSecurityContext:
  runAsNonRoot: true
  fsGroup: 1000
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: { type: RuntimeDefault }
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: { drop: [ALL] }

# Needs the Prometheus Operator.
serviceMonitor:
  enabled: false
  interval: 15s
  labels: {}

# Backs up continuously, so that the cluster or a prefix can be restored to a point in time.
backup:
  enabled: false
  # The time between restore points, and how far back they reach.
  interval: 10s
  keep: 7d
  # With a schedule, such as "0 2 * * *", a CronJob takes full backups instead, and deletes nothing.
  schedule: ""
  # Backups go to either target (s3://bucket/path) or the PersistentVolumeClaim claimName.
  # A continuous backup belongs to one cluster, so a copy needs another target.
  # To restore, see docs/runbooks/lost-cluster-kubernetes.md.
  target: ""
  claimName: ""
  # A Secret with AWS_* variables: the keys, unless the service account provides them, and AWS_ENDPOINT_URL for a
  # store other than Amazon's.
  envSecret: ""
  # A Secret whose backup.key encrypts the backups.
  keySecret: ""
  # An existing service account that is bound to an IAM role, through IRSA or EKS Pod Identity.
  serviceAccountName: ""
  # The time limit of a scheduled backup.
  timeoutSeconds: 21600
  resources:
    requests: { cpu: 100m, memory: 256Mi }
