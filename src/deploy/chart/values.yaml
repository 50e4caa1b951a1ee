# Where Bitnami's Redis chart has a value for the same purpose, it has the same name here. Unknown values are refused.
# The guide is docs/operate/kubernetes.md.

# Of the values that charts share, these are used: imageRegistry, imagePullSecrets, storageClass, defaultStorageClass,
# redis.password and compatibility.openshift.adaptSecurityContext.
global: {}

nameOverride: ""
# The name of the service, and the prefix of other names. The default is RELEASE-quorate.
fullnameOverride: ""
commonLabels: {}
commonAnnotations: {}
clusterDomain: cluster.local
# Listen on IPv6 too, and give the services an address of each family that the cluster has.
ipv6: false

image:
  registry: ""
  repository: quorate
  # The default is the chart's appVersion.
  tag: ""
  digest: ""
  pullPolicy: IfNotPresent
  pullSecrets: []

# `standalone` means one pod.
architecture: replication

replica:
  # The number of all pods. Three survive one failure, and five survive two.
  replicaCount: 3
  # The leader-priority of each pod, by its number. With [1, 0, 0], pod 0 leads while it is healthy.
  leaderPriorities: []
  # The availability-zone of each pod, by its number, like [eu-west-1a, eu-west-1b, eu-west-1a]. This moves no pod.
  # Without the list, or with "", a pod takes the zone from its label topology.kubernetes.io/zone.
  availabilityZones: []

auth:
  enabled: true
  # The password of the user `default`, who may do everything. If none is given, it is generated once.
  password: ""
  existingSecret: ""
  existingSecretPasswordKey: redis-password
  acl:
    enabled: false
    # Only the name is required. The password is generated once, and the other fields have these defaults:
    #   { username: app, enabled: "on", commands: "+@all -@admin", keys: "~*", channels: "&*" }
    users:
      - username: app
    # An existing secret that has each user's password under the user's name.
    userSecret: ""

# Nodes derive their certificates from this secret. Whoever has it may do everything.
clusterSecret:
  # The output of `quorate secret`, or two such lines during a rotation. If none is given, it is generated once.
  value: ""
  # An existing secret with the key cluster.secret.
  existingSecret: ""

# Traffic between nodes is always encrypted, and clients can always choose TLS.
tls:
  # Refuse clients without TLS.
  enabled: false
  # Further names for the certificates that are derived from the cluster secret.
  extraNames: []
  # Your own certificate, which replaces the cluster secret.
  existingSecret: ""
  certFilename: tls.crt
  certKeyFilename: tls.key
  certCAFilename: ca.crt
  # Require certificates from clients. This needs existingSecret.
  authClients: false

# Settings of the nodes, such as `notify-keyspace-events: Ex`. See docs/reference/settings.md.
# With `max-spill: 8gb`, a pod holds that much more data on its volume, which must be larger by 5.5 times that.
config: {}

# Any pod can be the leader, so these apply to all pods.
master:
  # A node stays within the memory limit, or within the request if the limit is null. The data can use about 85 % of it.
  resources:
    requests: { cpu: 250m }
    limits: { memory: 2Gi }
  persistence:
    # Without persistence, a pod's data is deleted with the pod.
    enabled: true
    # At least 3.5 times the data, plus 1Gi. An upgrade can't change it.
    size: 10Gi
    # "-" means no class.
    storageClass: ""
    accessModes: [ReadWriteOnce]
    annotations: {}
  # `redis` is the port of each pod's own name. The service leads to `shared`, where every pod says that it is the master.
  containerPorts: { redis: 6379, shared: 6380 }
  service:
    type: ClusterIP
    ports: { redis: 6379 }
    annotations: {}
    loadBalancerSourceRanges: []
  podLabels: {}
  podAnnotations: {}
  nodeSelector: {}
  tolerations: []
  affinity: {}
  # `hard` leaves a pod pending until it has a machine of its own, and `soft` lets pods share machines. The default is
  # `hard`, unless the installed pods share a machine already. affinity.podAntiAffinity replaces this.
  podAntiAffinityPreset: ""
  priorityClassName: ""
  # `hard` leaves a pod pending if it would make the zones uneven.
  zoneSpread: soft
  # These replace the default constraints for machines and zones.
  topologySpreadConstraints: []
  # With OnDelete, only the pods that you delete get a change.
  updateStrategy: { type: RollingUpdate }
  # A pod that is told to stop keeps running for up to this long while the majority needs it.
  # With the next value it must stay below the time for a drain, which is a day on EKS Auto Mode.
  majorityWaitSeconds: 79200
  # After that, a node finishes its running request. That takes at most 260 s plus twice script-timeout.
  terminationGracePeriodSeconds: 360
  podSecurityContext:
    enabled: true
    runAsNonRoot: true
    runAsUser: 10001
    runAsGroup: 10001
    fsGroup: 10001
    fsGroupChangePolicy: OnRootMismatch
    seccompProfile: { type: RuntimeDefault }
  containerSecurityContext:
    enabled: true
    readOnlyRootFilesystem: true
    allowPrivilegeEscalation: false
    capabilities: { drop: [ALL] }
  extraEnvVars: []
  extraVolumes: []
  extraVolumeMounts: []

# Port 26379, for clients that are configured for Sentinel. Failover does not need it.
sentinel:
  enabled: false
  masterSet: mymaster

# The pods never use the API of Kubernetes. An account can give them a role for S3.
serviceAccount:
  create: true
  name: ""
  annotations: {}

pdb:
  create: true
  maxUnavailable: 1

networkPolicy:
  enabled: false
  # If false, clients need the label FULLNAME-client=true in this namespace, or must match the labels below.
  allowExternal: true
  ingressNSMatchLabels: {}
  # Without labels of namespaces, these select pods in this namespace only.
  ingressNSPodMatchLabels: {}
  extraIngress: []
  # The same for port 9121, which is open only with metrics.enabled.
  metrics:
    allowExternal: true
    ingressNSMatchLabels: {}
    ingressNSPodMatchLabels: {}

# Nodes always serve /metrics on port 9121.
metrics:
  # Annotate the pods for Prometheus, and allow the two objects below.
  enabled: false
  serviceMonitor:
    enabled: false
    namespace: ""
    interval: 15s
    additionalLabels: {}
  # The rules of alerts.yml, for the targets of the ServiceMonitor.
  prometheusRule:
    enabled: false
    namespace: ""
    additionalLabels: {}

archive:
  # s3://BUCKET/PREFIX. Each cluster needs a prefix of its own, and restores it when all volumes are empty.
  url: ""
  # The rest is the login to S3, also for `backup` and `restore`.
  region: ""
  # The URL of a server other than Amazon's.
  endpoint: ""
  # A secret with AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY. A role of the service account needs none.
  existingSecret: ""
  # A secret whose ca.crt has the CAs of the server.
  caSecret: ""

# Scheduled backups, with the users and their password hashes.
backup:
  enabled: false
  schedule: "0 3 * * *"
  timeZone: Etc/UTC
  # s3://BUCKET/PREFIX. Let a lifecycle rule of the bucket expire old backups.
  url: ""
  # A volume in place of S3. To restore from it, all pods must be able to mount it.
  existingClaim: ""
  # The number of backups that stay on that volume.
  keep: 14
  timeoutSeconds: 21600
  resources:
    requests: { cpu: 100m, memory: 128Mi }
    limits: { memory: 2Gi }
  podAnnotations: {}

# The data with which a new installation begins.
restore:
  # An archive or a backup in S3, or the name of a file in backup.existingClaim.
  from: ""
  # Restore the archive as it was before this time, like 2026-03-01T14:30:00Z. The default is its end.
  before: ""

standby:
  # Follow the cluster at these HOST:PORT addresses, until `quorate promote`.
  of: []
  # A secret with the other cluster's redis-password and ca.crt. If their secrets differ, both clusters need one.
  existingSecret: ""

# The job that sets the members before each upgrade and rollback.
hook:
  timeoutSeconds: 240
  podAnnotations: {}

# cold-start, repair or reset-default-user. While this is set, only the pods that you delete restart, with that flag.
recovery: ""

# Render for `kubectl apply` in any namespace: without the hook, and without the labels of a release.
plainManifest: false
