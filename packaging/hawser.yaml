# Hawser's configuration. Keys are the flags of `hawser --help` without the dashes.
# As it stands, this file runs a single node for clients on the same machine.

name: default
data-dir: /var/lib/hawser
listen-client-urls: http://127.0.0.1:2379

# For a cluster, set these keys before the first start. Above, set the name that this node has in
# initial-cluster, and change listen-client-urls to the address that it advertises.
# The peer port gives full access to the data: keep it private, or use TLS.
#advertise-client-urls: https://10.0.0.1:2379
#listen-peer-urls: https://10.0.0.1:2380
#initial-advertise-peer-urls: https://10.0.0.1:2380
#initial-cluster: n1=https://10.0.0.1:2380,n2=https://10.0.0.2:2380,n3=https://10.0.0.3:2380
#initial-cluster-token: production
# To join a running cluster after `etcdctl member add`, change this to existing.
#initial-cluster-state: new

# TLS applies to https URLs. Use different CAs for clients and peers.
#client-transport-security:
#  cert-file: /etc/hawser/server.crt
#  key-file: /etc/hawser/server.key
#  trusted-ca-file: /etc/hawser/client-ca.crt
#  client-cert-auth: true
#peer-transport-security:
#  cert-file: /etc/hawser/peer.crt
#  key-file: /etc/hawser/peer.key
#  trusted-ca-file: /etc/hawser/peer-ca.crt
#  client-cert-auth: true

# History grows until it is compacted. Kubernetes compacts by itself.
#auto-compaction-retention: 1h

# Metrics and health checks on a port of their own.
#listen-metrics-urls: http://127.0.0.1:2381
