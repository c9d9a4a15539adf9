// Command hawser measures Hawser's package embed with its defaults.
package main

import (
	"context"

	"example.com/outside/probe"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/hawser-kv/hawser/embed"
)

func main() {
	probe.Main(func(dir string) (*clientv3.Client, func()) {
		cfg := embed.NewConfig()
		cfg.Dir, cfg.LogLevel = dir, "error"
		s := probe.Must(embed.Start(context.Background(), cfg))
		return s.Client(), func() { probe.Must(0, s.Close()) }
	})
}
