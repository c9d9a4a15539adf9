# The keys that k3s and RKE2 generate for their embedded etcd.
advertise-client-urls: https://10.0.0.1:2379
client-transport-security:
  cert-file: /tls/server-client.crt
  client-cert-auth: true
  key-file: /tls/server-client.key
  trusted-ca-file: /tls/server-ca.crt
data-dir: /db/etcd
election-timeout: 5000
experimental-initial-corrupt-check: true
heartbeat-interval: 500
initial-advertise-peer-urls: https://10.0.0.1:2380
initial-cluster: a-1f=https://10.0.0.1:2380,b-2e=https://10.0.0.2:2380,c-3d=https://10.0.0.3:2380
initial-cluster-state: new
listen-client-http-urls: https://127.0.0.1:2382
listen-client-urls: https://127.0.0.1:2379,https://10.0.0.1:2379
listen-metrics-urls: http://127.0.0.1:2381
listen-peer-urls: https://127.0.0.1:2380,https://10.0.0.1:2380
log-outputs:
- stderr
logger: zap
name: a-1f
peer-transport-security:
  cert-file: /tls/peer-server-client.crt
  client-cert-auth: true
  key-file: /tls/peer-server-client.key
  trusted-ca-file: /tls/peer-ca.crt
snapshot-count: 10000
socket-options:
  reuse-address: true
  reuse-port: true
