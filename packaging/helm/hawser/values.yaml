# See docs/helm.md.

# The number of members. Change it with `helm upgrade`, not with `kubectl scale`.
replicaCount: 3

image:
  repository: hawser
  tag: local
  pullPolicy: IfNotPresent
  # Names of Secrets.
  pullSecrets: []

# Replaces the prefix of all object names, RELEASE-hawser.
fullnameOverride: ""
# Fixed at installation.
clusterDomain: cluster.local

clusterToken:
  # A Secret with the key "token". By default the chart generates one.
  existingSecret: ""

# For `hawser cluster set`, such as {replicas: 3, repair-after: 10m}. Removing one does not reset it.
settings: {}

# Fixed at installation.
persistence:
  size: 10Gi
  # Empty for the default class.
  storageClass: ""

resources:
  requests: {cpu: 500m, memory: 1Gi}
  limits: {memory: 2Gi}

topology:
  # The node label that names a zone. A member's --zone is its pod's label of this name.
  zoneKey: topology.kubernetes.io/zone
  # Leave a pod pending rather than spread the members unevenly over zones and nodes.
  # Nodes without the label then get no pod.
  required: false

# Labels of the members, for placement rules.
memberLabels:
  # For --label, such as {disk: nvme}.
  all: {}
  # For `hawser node label`, such as {"3": {pool: events}}. Removing one here does not remove it from the member.
  byOrdinal: {}

tls:
  # For clients and peers. Fixed at installation, like the source.
  enabled: false
  # chart, cert-manager or secrets.
  source: chart
  # Require a certificate of each client.
  clientCertAuth: true
  # More names in the server certificate.
  extraDNSNames: []
  extraIPAddresses: []
  certManager:
    # Signs the server and root certificates, such as {kind: ClusterIssuer, name: internal}.
    # By default the chart creates a CA. Peers always have a CA of their own.
    issuerRef: {}

auth:
  # Create the user root and enable authentication, before any client is served. Setting this to false does not disable it.
  enabled: false
  # A Secret with root's password in the key "password". By default the chart generates one.
  existingSecret: ""

backup:
  # s3://bucket/prefix, or "off". Empty values leave the cluster's settings as they are.
  url: ""
  interval: ""
  fullInterval: ""
  retention: ""
  hold: ""
  # age public keys. An empty list changes nothing, and [none] turns encryption off.
  recipients: []
  # For a server other than AWS. It is also the token service, unless extraEnv sets AWS_ENDPOINT_URL_STS.
  endpoint: ""
  region: ""
  # A Secret with AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY. Or use serviceAccount.annotations.
  credentialsSecret: ""
  restore:
    # Start from the newest backup here whenever no member has data.
    from: ""
    # Start empty if there is no backup.
    allowEmpty: false
    # A Secret with an age identity in the key "identity".
    identitySecret: ""

proxy:
  # The number of standalone proxies.
  replicaCount: 0
  resources:
    requests: {cpu: 250m, memory: 256Mi}
    limits: {memory: 1Gi}
  extraArgs: []

# For the client Service, and that of the proxies.
service:
  type: ClusterIP
  annotations: {}

serviceAccount:
  create: true
  # By default the prefix of all names, or "default" without create.
  name: ""
  annotations: {}

podDisruptionBudget:
  enabled: true

networkPolicy:
  # Admit only members and proxies to the peer port.
  enabled: true

# These need the Prometheus Operator.
monitoring:
  serviceMonitor: false
  alerts: false
  interval: 30s
  # Labels by which your Prometheus selects the two objects.
  labels: {}

hooks:
  # Helm's --timeout, 5 minutes by default, should be at least 30 seconds longer.
  timeoutSeconds: 270
  # Hold an upgrade back while a member is down and the upgrade would make that worse.
  checkHealth: true
  resources:
    requests: {cpu: 50m, memory: 64Mi}
    limits: {memory: 256Mi}

probes:
  startup: {periodSeconds: 2, timeoutSeconds: 10, failureThreshold: 300}
  liveness: {periodSeconds: 10, timeoutSeconds: 10, failureThreshold: 6}
  readiness: {periodSeconds: 2, timeoutSeconds: 10, failureThreshold: 3}

# How long a pod keeps serving after its deletion, while Services stop sending it connections.
preStopSeconds: 5

podSecurityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}

# For all pods.
nodeSelector: {}
tolerations: []
priorityClassName: ""
podLabels: {}
podAnnotations: {}

# For members only. The chart adds a preferred anti-affinity by node to yours.
affinity: {}
extraArgs: []
extraEnv: []
extraVolumes: []
extraVolumeMounts: []
