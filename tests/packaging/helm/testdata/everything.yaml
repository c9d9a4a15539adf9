# Every feature at once.
replicaCount: 5
image: {repository: registry.example/hawser, tag: "1.0", pullSecrets: [pull]}
clusterDomain: cluster.example
settings: {replicas: 3, range-max-bytes: 134217728, planner: on, repair-after: 10m}
persistence: {size: 1.5Ti, storageClass: fast}
topology: {required: true}
memberLabels: {all: {disk: nvme}, byOrdinal: {"3": {pool: events}, 4: {pool: events, rack: "7"}}}
tls: {enabled: true, extraDNSNames: [db.example], extraIPAddresses: [192.0.2.1]}
auth: {enabled: true}
backup:
  url: s3://bucket/prefix
  interval: 1m
  fullInterval: 12h
  retention: 30d
  hold: "off"
  recipients: [age1first, age1second]
  endpoint: https://s3.example
  region: region-1
  credentialsSecret: s3
  restore: {from: s3://bucket/prefix, allowEmpty: true, identitySecret: identity}
proxy: {replicaCount: 2, extraArgs: [--log-level=warn]}
service: {type: LoadBalancer, annotations: {a: "1"}}
serviceAccount: {name: backups, annotations: {example.com/role: backups}}
monitoring: {serviceMonitor: true, alerts: true, labels: {release: prometheus}}
nodeSelector: {disk: ssd}
tolerations: [{key: dedicated, operator: Exists}]
priorityClassName: high
podLabels: {team: "true"}
podAnnotations: {note: "a: b"}
affinity:
  nodeAffinity:
    preferredDuringSchedulingIgnoredDuringExecution:
      - {weight: 1, preference: {matchExpressions: [{key: disk, operator: Exists}]}}
extraArgs: [--auto-compaction-retention=1h]
extraEnv: [{name: GOGC, value: "50"}]
extraVolumes: [{name: extra, emptyDir: {}}]
extraVolumeMounts: [{name: extra, mountPath: /extra}]
