# The number of members. Three survive the loss of one, and five the loss of two.
replicas: 3

image:
  repository: localhost/holdfast
  # Empty means the chart's appVersion.
  tag: ""
  # sha256:…; it takes the place of the tag.
  digest: ""
  pullPolicy: IfNotPresent
  # Names of Secrets.
  pullSecrets: []

global:
  # Replaces the registry in image.repository.
  imageRegistry: ""
  imagePullSecrets: []

# Labels for the pods, and for all objects that the chart renders.
commonLabels: {}

# The volume of each member. These values cannot change after the installation.
storage:
  # With false, a member's data end with its pod. That is only for trials.
  persistent: true
  size: 8Gi
  # Empty means the default class.
  className: ""

# TLS for clients and between members. It cannot be turned on or off after the installation.
tls:
  # A Secret with tls.crt, tls.key and ca.crt.
  secret: ""
  # Another such Secret for the connections between members. Empty means the same one.
  peerSecret: ""
  # Whether clients need a certificate. Members always need one. This value can change.
  clientAuth: true
  certManager:
    # Lets cert-manager make the Secret, such as {name: my-ca, kind: ClusterIssuer}.
    issuerRef: {}

auth:
  # A Secret with the password of the user root. It turns authentication on.
  rootPasswordSecret: ""
  rootPasswordKey: password

archive:
  # s3://bucket/folder, or a folder below /archive. Empty means no archive.
  url: ""
  # A Secret with the variables AWS_*.
  credentialsSecret: ""
  # A PersistentVolumeClaim with ReadWriteMany. All pods mount it at /archive.
  claim: ""
  retention: 720h
  # Public keys of age, for which the archive is encrypted.
  publicKeys: []

# Only an installation restores. Without `upload`, `snapshot` or `from`, the store begins empty.
restore:
  # The first pod waits for a snapshot of etcd or Holdfast from `kubectl exec`.
  upload: false
  # The path of such a file in the pods, on archive.claim or on one of extraVolumes.
  snapshot: ""
  # With 0, the cluster goes on above every revision that clients may have seen. Any other number is added to the
  # restored revision instead, for clients that need small revisions.
  bumpRevision: 0
  # The URL of an archive. The remaining values concern only an archive.
  from: ""
  # At most one of these two. Without them, the newest state is restored.
  toRevision: 0
  toTime: ""
  # 0 means the newest timeline that has the moment.
  timeline: 0
  # Empty means archive.credentialsSecret.
  credentialsSecret: ""
  # A Secret whose entry archive.key has the secret key of an encrypted archive.
  keySecret: ""

takeover:
  # The peer URLs of all members of a running etcd. The pods then wait until they are added to that cluster.
  peerUrls: []

# Who may connect to the members, beside the pods of this release. Each list is a `from` of a NetworkPolicy.
networkPolicy:
  # Without this value, an installation gets the policy, and an upgrade that would add it is refused.
  # enabled: true
  # The pods of this namespace.
  clients: [{podSelector: {}}]
  # The pods of all namespaces.
  metrics: [{namespaceSelector: {}}]
  # Empty means nobody, or the pods that takeover.peerUrls names.
  peers: []

monitoring:
  # Adds the metrics with the beginnings of keys and the names of users. Their port needs no certificate or password.
  keyNames: false
  # These two need the Prometheus operator. Its selectors may need labels.
  podMonitor:
    enabled: false
    labels: {}
  rules:
    enabled: false
    labels: {}
  # A ConfigMap for the sidecar of Grafana.
  dashboard:
    enabled: false
    labels:
      grafana_dashboard: "1"

console:
  # Serves the console below /ui/ on the client port. `etcdctl console` works without this.
  enabled: false

# The Service for clients.
service:
  type: ClusterIP
  annotations: {}

# Further flags of the members, such as --auto-compaction-retention=1h.
extraArgs: []
extraEnv: []
extraVolumes: []
extraVolumeMounts: []

# A member derives its memory budget from the memory limit.
resources:
  requests:
    cpu: 100m
    memory: 1Gi
  limits:
    memory: 1Gi

# With `required`, a pod waits for a node without a member. With `preferred`, members may share a node.
spread: preferred
# It is added to the rule of `spread`. The Jobs get only its nodeAffinity.
affinity: {}
nodeSelector: {}
tolerations: []
priorityClassName: ""
# An existing account, for example with a role for the bucket. No pod calls Kubernetes.
serviceAccountName: ""
podLabels: {}
podAnnotations: {}
# Set the three ids to null if the platform assigns them.
podSecurityContext:
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  fsGroupChangePolicy: OnRootMismatch
  runAsNonRoot: true
  seccompProfile:
    type: RuntimeDefault

# A pod that is deleted serves for this long, while the nodes take it out of the Service.
drainSeconds: 5
# A started pod is not ready for this long, so no other pod is stopped. DNS caches keep the former address of a pod for
# 30 seconds, and its peers may not reach it until then. With one replica, set 0.
readyDelaySeconds: 30

# The Jobs that add and remove members.
jobs:
  # Keep it below the --timeout of helm. It must cover a restore, and the copying of data to new members.
  timeoutSeconds: 240
  podLabels: {}
  podAnnotations: {}
  resources:
    requests:
      cpu: 10m
      memory: 64Mi
    limits:
      memory: 128Mi

# "[::]" for IPv6, or "$(POD_IP)" for the pod's IPv4 address alone.
listenAddress: 0.0.0.0
# These two cannot change after the installation.
clusterDomain: cluster.local
fullnameOverride: ""

# For tools that know no hooks of Helm: first `installing`, then `installed`. See README.md.
templateOnly: ""
