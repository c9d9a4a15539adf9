package main

import (
	"context"

	"github.com/spf13/cobra"
	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/cmd/node"
)

func proxyCommand(a *app) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "proxy {--config-file FILE | --join PEER_URLS [--listen-client-urls URLS]}",
		Short: "Serve a cluster's API from a process without a disk",
		Long: `A proxy serves the whole client API and routes each request to the members that store its
keys. It has no data and no vote, and it is not in the member list. It needs the members' peer
URLs, and a peer certificate if they use TLS. Members that demand logins or client certificates
admit a proxy without one only if they run with --accept-proxies.

It takes the timeouts, limits and protections that it is not given from the members. "hawser init
--proxy" writes its certificates and its configuration file.

Each flag is also a variable, such as ETCD_JOIN for --join, except --config-file, --name and
--advertise-client-urls.`,
		Example: "  hawser proxy --join http://10.0.0.1:2380,http://10.0.0.2:2380 --listen-client-urls http://127.0.0.1:23790",
		Args:    cobra.NoArgs,
	}
	source := config.NewProxySource(cmd.Flags())
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		return serve(cmd.Context(), a, source.Load, func(ctx context.Context, c config.Config, lg *zap.Logger) (server, error) {
			return node.StartProxy(ctx, node.Config{Config: c, Logger: lg, Memory: processMemory{}}, c.Join)
		})
	}
	return cmd
}
