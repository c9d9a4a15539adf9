package node

import (
	"context"
	"net/http"

	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/backup/remotedir"
	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/cmd/tlsport"
	"github.com/hawser-kv/hawser/internal/risk"
	"github.com/hawser-kv/hawser/range/engine"
)

// ServeSurvivor lets recoveries read a stopped node's data directory at its peer URLs, until ctx ends. The directory stays
// locked meanwhile. It calls serving once it listens.
func ServeSurvivor(ctx context.Context, cfg Config, serving func()) error {
	n, err := newProcess(cfg)
	if err != nil {
		return err
	}
	defer n.tasks.Wait()
	defer n.tasks.Stop()
	stopped, err := engine.OpenStopped(n.cfg.FS, n.cfg.DataDir)
	if err != nil {
		return err
	}
	defer stopped.Close() // It was only read.
	if err := risk.Check(survivorRisks(&n.cfg.Config)...); err != nil {
		return err
	}
	handler, err := remotedir.Handler(stopped)
	if err != nil {
		return err
	}
	if err := n.listenForPeers(); err != nil {
		return err
	}
	web := &http.Server{Handler: handler, ReadHeaderTimeout: lobbyHeaderTimeout, IdleTimeout: lobbyHeaderTimeout, ErrorLog: zap.NewStdLog(zap.NewNop())}
	failed := make(chan error, len(n.peerListeners))
	for _, l := range n.peerListeners {
		n.running.Go(func() { failed <- web.Serve(l) })
	}
	defer n.running.Wait()
	defer web.Close() // Its errors are those of closing listeners.
	serving()
	select {
	case <-ctx.Done():
		return nil
	case err := <-failed:
		return err
	}
}

// survivorRisks returns who besides the members could read a data directory at its peer port.
func survivorRisks(cfg *config.Config) []risk.Risk {
	const exposed = "could read all keys and password hashes; "
	switch {
	case !allDemandCertificates(cfg.ListenPeerURLs, cfg.PeerTLS):
		return []risk.Risk{risk.New(risk.AllowAnonymous, cfg.AllowAnonymous,
			"the peer port asks for no certificate, so whoever reaches it "+exposed+"use https peer URLs with --peer-trusted-ca-file")}
	case tlsport.VerifiesCallers(cfg.ClientTLS) && clientsPassAsPeers(cfg):
		return []risk.Risk{risk.New(risk.AllowAnonymous, cfg.AllowAnonymous,
			"the peer port accepts the certificates of clients, so any of them "+exposed+"set --peer-cert-allowed-cn, or use a separate CA for peers")}
	}
	return nil
}
