package node

import "github.com/hawser-kv/hawser/proxy"

// EtcdVersion is the release of etcd that a node reports to clients.
const EtcdVersion = proxy.EtcdVersion
