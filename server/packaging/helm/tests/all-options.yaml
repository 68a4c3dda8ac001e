# Values that are only rendered. quick.py looks for each word that begins with `my-`.
replicas: 5
image: {repository: my-image, tag: my-tag, pullPolicy: Always, pullSecrets: [my-pull]}
storage: {size: 20Gi, className: my-class}
tls:
  peerSecret: my-peers
  certManager: {issuerRef: {name: my-issuer, kind: ClusterIssuer}}
auth: {rootPasswordSecret: my-password, rootPasswordKey: my-entry}
archive: {url: "s3://my-bucket", credentialsSecret: my-writer, claim: my-claim, retention: 48h, publicKeys: [age1a, age1b]}
restore: {from: "s3://my-source", toRevision: 12345678901, timeline: 2, credentialsSecret: my-reader, keySecret: my-key}
monitoring:
  keyNames: true
  podMonitor: {enabled: true, labels: {release: my-monitor}}
  rules: {enabled: true, labels: {release: my-rules}}
  dashboard: {enabled: true, labels: {folder: my-dashboard}}
console: {enabled: true}
service: {type: NodePort, annotations: {note: my-service}}
extraArgs: [--cors=my-origin]
extraEnv: [{name: AWS_REGION, value: my-region}]
extraVolumes: [{name: extra, configMap: {name: my-volume}}]
extraVolumeMounts: [{name: extra, mountPath: /my-mount}]
resources: {limits: {memory: 3Gi}}
spread: required
nodeSelector: {disk: my-disk}
tolerations: [{key: my-taint, operator: Exists}]
priorityClassName: my-priority
serviceAccountName: my-account
podLabels: {team: my-team}
podAnnotations: {note: my-pod}
podSecurityContext: {runAsUser: 1000680000, runAsGroup: null}
drainSeconds: 9
readyDelaySeconds: 7
jobs: {timeoutSeconds: 3600, podAnnotations: {note: my-job}, podLabels: {team: my-batch}}
listenAddress: "[::]"
clusterDomain: my-domain
fullnameOverride: my-name-that-is-as-long-as-the-chart-allows-it-1
global: {imageRegistry: my-registry, imagePullSecrets: [{name: my-global-pull}]}
commonLabels: {owner: my-owner, team: loses}
affinity:
  nodeAffinity:
    requiredDuringSchedulingIgnoredDuringExecution:
      nodeSelectorTerms: [{matchExpressions: [{key: my-pool, operator: Exists}]}]
  podAntiAffinity:
    requiredDuringSchedulingIgnoredDuringExecution: [{topologyKey: my-rack, labelSelector: {}}]
networkPolicy:
  enabled: true
  clients: [{podSelector: {matchLabels: {app: my-client}}}]
  metrics: [{namespaceSelector: {matchLabels: {name: my-scraper}}}]
  peers: [{podSelector: {matchLabels: {app: my-etcd}}}]
