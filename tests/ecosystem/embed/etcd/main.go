// Command etcd measures etcd's package embed with its defaults, but without listeners.
package main

import (
	"example.com/outside/probe"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/server/v3/embed"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3client"
)

func main() {
	probe.Main(func(dir string) (*clientv3.Client, func()) {
		cfg := embed.NewConfig()
		cfg.Dir, cfg.LogLevel, cfg.ListenClientUrls, cfg.ListenPeerUrls = dir, "error", nil, nil
		e := probe.Must(embed.StartEtcd(cfg))
		<-e.Server.ReadyNotify()
		return v3client.New(e.Server), e.Close
	})
}
