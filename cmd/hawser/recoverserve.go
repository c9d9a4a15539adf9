package main

import (
	"context"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"go.etcd.io/etcd/client/pkg/v3/transport"

	"github.com/hawser-kv/hawser/backup/datadir"
	"github.com/hawser-kv/hawser/backup/remotedir"
	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/cmd/node"
	"github.com/hawser-kv/hawser/internal/risk"
)

// This file has both ends of a recovery whose directories stay on their machines.

func recoverServeCommand(a *app) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "serve",
		Short: "Let recoveries on other machines read a stopped member's data directory",
		Long: `Give it the member's configuration file, flags or variables. It serves the data directory at the
peer URLs, with the peer certificates, until it is interrupted. The directory is only read.`,
		Example: "  hawser recover serve --config-file /etc/hawser/hawser.yaml",
		Args:    cobra.NoArgs,
	}
	flags := cmd.Flags()
	source := config.NewSource(flags)
	source.HasData = datadir.HasData
	shown := []string{"config-file", "data-dir", "listen-peer-urls", "peer-cert-file", "peer-key-file", "peer-trusted-ca-file", "peer-cert-allowed-cn"}
	flags.VisitAll(func(f *pflag.Flag) { f.Hidden = !slices.Contains(shown, f.Name) })
	anonymous := flags.Bool(string(risk.AllowAnonymous), false, "accept that others than the members can read all data")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		c, _, err := source.Load(a.environ) // The warnings are for a server.
		if err != nil {
			return failf(exitUsage, "invalid configuration:\n%w", err)
		}
		c.AllowAnonymous = *anonymous
		log, syncLog, err := c.NewLogger()
		if err != nil {
			return err
		}
		defer syncLog()
		return node.ServeSurvivor(cmd.Context(), node.Config{Config: c, Logger: log}, func() {
			a.out.line("Serving %s at %s", config.PlainText(c.DataDir), strings.Join(config.URLStrings(c.ListenPeerURLs), ", "))
		})
	}
	return cmd
}

// survivorAccess is how a recovery reaches the directories that `recover serve` has.
type survivorAccess struct{ tls transport.TLSInfo }

func (s *survivorAccess) addFlags(flags *pflag.FlagSet) {
	flags.StringVar(&s.tls.CertFile, "peer-cert-file", "", "this machine's peer certificate, for https URLs")
	flags.StringVar(&s.tls.KeyFile, "peer-key-file", "", "private key of --peer-cert-file")
	flags.StringVar(&s.tls.TrustedCAFile, "peer-trusted-ca-file", "", "CA bundle that verifies the certificates at those URLs")
}

// open returns the directories that some paths and URLs name.
func (s *survivorAccess) open(ctx context.Context, names []string) ([]datadir.Directory, error) {
	secure, err := s.tls.ClientConfig()
	if err != nil {
		return nil, failf(exitUsage, "--peer-cert-file, --peer-key-file or --peer-trusted-ca-file: %w", err)
	}
	client := &http.Client{Transport: &http.Transport{TLSClientConfig: secure, ForceAttemptHTTP2: true, Proxy: http.ProxyFromEnvironment}}
	var dirs []datadir.Directory
	for _, name := range names {
		if !strings.HasPrefix(name, "http://") && !strings.HasPrefix(name, "https://") {
			dirs = append(dirs, datadir.Local(name)...)
			continue
		}
		server, err := url.Parse(name)
		if err != nil || strings.Contains(name, ",") {
			return nil, failf(exitUsage, "%q is not one URL; give each as an argument of its own", name)
		}
		dir, err := remotedir.Open(ctx, client, server)
		if err != nil {
			return nil, err
		}
		dirs = append(dirs, dir)
	}
	return dirs, nil
}
