# Three nodes on one machine, for development. They have no TLS and no authentication, so their client
# ports are published only on loopback. See docs/reference/install.md.
name: hawser

x-node: &node
  image: ${HAWSER_IMAGE:-hawser:local}
  restart: unless-stopped
  # Each node would otherwise size itself for the whole machine.
  mem_limit: 1g
  stop_grace_period: 45s
  healthcheck:
    test: [CMD, etcdctl, endpoint, health]
    interval: 10s
    start_period: 1m

x-cluster: &cluster
  ETCD_LISTEN_PEER_URLS: http://0.0.0.0:2380
  ETCD_INITIAL_CLUSTER: n1=http://n1:2380,n2=http://n2:2380,n3=http://n3:2380
  ETCD_AUTO_COMPACTION_RETENTION: 1h

services:
  n1:
    <<: *node
    environment:
      <<: *cluster
      ETCD_NAME: n1
      ETCD_ADVERTISE_CLIENT_URLS: http://n1:2379
      ETCD_INITIAL_ADVERTISE_PEER_URLS: http://n1:2380
    ports: ["127.0.0.1:2379:2379"]
    volumes: ["n1:/var/lib/hawser"]
  n2:
    <<: *node
    environment:
      <<: *cluster
      ETCD_NAME: n2
      ETCD_ADVERTISE_CLIENT_URLS: http://n2:2379
      ETCD_INITIAL_ADVERTISE_PEER_URLS: http://n2:2380
    ports: ["127.0.0.1:22379:2379"]
    volumes: ["n2:/var/lib/hawser"]
  n3:
    <<: *node
    environment:
      <<: *cluster
      ETCD_NAME: n3
      ETCD_ADVERTISE_CLIENT_URLS: http://n3:2379
      ETCD_INITIAL_ADVERTISE_PEER_URLS: http://n3:2380
    ports: ["127.0.0.1:32379:2379"]
    volumes: ["n3:/var/lib/hawser"]

volumes:
  n1:
  n2:
  n3:
