# One release runs one cloud. docs/start/helm.md is the guide.

# `tercetd helm values` writes these four.
cloud: ""
# Each has a name, host, peerPort and clientPort, as in the cluster folder's cluster.toml.
nodes: []
# The pods' cluster.toml.
config: ""
# The Secret of `tercetd helm secret`.
secret: ""

# The image that you built from packaging/Dockerfile, with its tag. Required.
image: ""
imagePullSecrets: []

# Each node has a Service with its two ports. The files in providers/ have the settings for EKS, AKS and GKE.
service:
  type: LoadBalancer
  # `tercetd helm values` sets this if the nodes share an IP address.
  loadBalancerIP: ""
  # Whether each Service asks for its node's IP address, if the nodes have different ones.
  requestAddress: true
  # The annotation that asks for an IP address. If empty, the Service's field loadBalancerIP does.
  addressAnnotation: ""
  # The annotation that gets a node's host name, as for ExternalDNS.
  hostnameAnnotation: ""
  # Whether the provider can give several Services one address.
  canShareAddress: true
  loadBalancerClass: ""
  loadBalancerSourceRanges: []
  annotations: {}
  # For your own load balancer, with type NodePort: each node port is the node's port plus this, such as 23000.
  nodePortOffset: 0

storage:
  size: 20Gi
  # Empty for the default class.
  className: ""

resources:
  requests: {cpu: 500m, memory: 1Gi}
  limits: {memory: 1Gi}

# With DoNotSchedule, a pod waits rather than share a zone or a machine while another has no pod.
spread: ScheduleAnyway
nodeSelector: {}
tolerations: []
priorityClassName: ""
podAnnotations: {}
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 10001
  runAsGroup: 10001
  fsGroup: 10001
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}

# text or json
logFormat: json
# More variables for the nodes, such as RUST_LOG or HTTPS_PROXY.
env: []
# Files beside cluster.toml, each with the name of your Secret that has it as a key: {notifications.toml: tercet-receivers}
# A running pod sees a changed Secret after a minute or two.
files: {}

# Runs no pods, and keeps their volumes. A release with new rules needs all three clouds stopped before it replaces `image`.
stopped: false

# Each pod waits for its archive on the standard input, and ignores the Secret. Only for a restore from a backup.
restore: false

metrics:
  # A PodMonitor for each node. It needs the Prometheus Operator.
  enabled: false
  labels: {}
  # Your Secret with the key `token`, for the series of tenants.
  tokenSecret: ""

backup:
  # A CronJob that backs up all three clouds to its own volume.
  enabled: false
  # The backup-policy, and your Secret with the access file of its account as the key `backup.toml`.
  policy: nightly
  secret: tercet-backup
  schedule: "17 2 * * *"
  keepDays: 30
  size: 50Gi
