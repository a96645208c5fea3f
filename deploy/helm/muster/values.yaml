# docs/guides/kubernetes.md explains how to install, update and resize the cluster.

image:
  # No image is published. Build the Dockerfile, and push the image to your registry.
  repository: muster
  tag: "" # the appVersion of the chart by default; a tag of digits needs quotes or --set-string
  pullPolicy: IfNotPresent
  pullSecrets: [] # names of Secrets

# 3 voters survive the loss of one, and 5 that of two. Read the guide before you lower the number.
voters: 3
# Nodes that serve reads, but have no vote.
readReplicas: 0

tls:
  # A Secret with ca.crt, tls.crt, tls.key and gossip.keys. It enables TLS and tokens.
  secretName: ""
  # Another Secret for gossip.keys, for example if cert-manager writes the first one.
  gossipSecretName: ""
  # Another Secret for services.crt and services.key, the CA for mutual TLS between services. In the first Secret, they are optional.
  servicesSecretName: ""
# Run without TLS and tokens. Every pod that reaches a node can then change everything.
insecure: false
# Services that callers without a token may read, or prefixes such as "pay*". In a secure cluster, DNS answers only for these.
public: []

# More flags of `muster server`, such as --log-format=json.
extraArgs: []
# More variables, as in a container: [{name: OTEL_EXPORTER_OTLP_ENDPOINT, value: "http://collector:4318"}].
extraEnv: []

# A node adapts to its memory limit. docs/explanation/scaling.md says how much it needs.
# There is no CPU limit, because a throttled node can cause elections.
resources:
  requests: {cpu: 250m, memory: 512Mi}
  limits: {memory: 512Mi}

# The volume of each node. Kubernetes refuses a change of these values after the installation.
storage:
  size: 2Gi
  className: "" # the default class if empty

services:
  api: {type: ClusterIP, clusterIP: "", annotations: {}}
  dns: {type: ClusterIP, clusterIP: "", annotations: {}}

# Copies the pods of Services with the label muster.service into this cluster. It may read all Services and EndpointSlices.
sync:
  enabled: false
  name: local # The copies belong to the owner kubernetes:NAME.
  # A Secret whose key "token" has a token for Muster that may write the services. A secure cluster needs it.
  tokenSecretName: ""
  # More flags of `muster sync kubernetes`, such as --service=pay*.
  extraArgs: []
  podAnnotations: {} # Its metrics are at port 7390.
  resources:
    requests: {cpu: 50m, memory: 64Mi}
    limits: {memory: 256Mi}

# If false, voters share a machine when there are too few machines. The loss of that machine can then stop all writes.
oneVoterPerMachine: true
nodeSelector: {}
tolerations: []
priorityClassName: ""

podLabels: {}
podAnnotations: {}
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  # Otherwise the kubelet gives the group access to the data directory at each start, and the node warns about that.
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
