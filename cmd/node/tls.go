package node

import (
	"fmt"
	"net/url"
	"path/filepath"
	"slices"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/transport"

	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/cmd/tlsport"
	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/range/engine"
)

// loadClientTLS reads the files for the clients' addresses, if any of them needs TLS.
func (n *process) loadClientTLS() error {
	urls := slices.Concat(n.cfg.ListenClientURLs, n.cfg.ListenClientHTTPURLs, n.cfg.ListenMetricsURLs)
	if !slices.ContainsFunc(urls, config.IsSecure) {
		return nil
	}
	return n.openPort(&n.clientTLS, "client", n.cfg.ClientTLS, n.cfg.ClientAutoTLS, urls, tlsport.PeerRole{})
}

// loadPeerTLS reads the files that protect a member's connections to the others, unless that is done.
func (n *process) loadPeerTLS() error {
	if n.peerTLS.IsOpen() {
		return nil
	}
	if warning := peerTrustWarning(&n.cfg.Config); warning != "" {
		n.log.Warn(warning)
	}
	role := tlsport.PeerRole{Serves: true, Calls: true, ServerName: n.cfg.PeerTLS.ServerName, URLs: func() []string { return nil }}
	return n.openPort(&n.peerTLS, "peer", n.cfg.PeerTLS, n.cfg.PeerAutoTLS, n.cfg.ListenPeerURLs, role)
}

// openPort completes the settings of a port, "client" or "peer", reads its files and earlier revocations, and keeps looking for changes.
func (n *process) openPort(p *tlsport.Port, name string, info transport.TLSInfo, auto bool, listening []url.URL, role tlsport.PeerRole) (err error) {
	if auto && info.Empty() {
		var hosts []string
		for _, u := range listening {
			if u.Host != "" {
				hosts = append(hosts, u.Host)
			}
		}
		if info, err = transport.SelfCert(n.log, filepath.Join(n.cfg.DataDir, "fixtures", name), hosts, uint(n.cfg.SelfSignedCertYears)); err != nil {
			return fmt.Errorf("--%sauto-tls: %w", tlsport.FlagPrefix(name), err)
		}
		info.ClientCertFile, info.ClientKeyFile, info.InsecureSkipVerify = "", "", true
	}
	//lint:ignore SA1019 an embedding program may still set them
	for one, list := range map[*string]*[]string{&info.AllowedCN: &info.AllowedCNs, &info.AllowedHostname: &info.AllowedHostnames} {
		if *one != "" {
			*list = append(slices.Clip(*list), *one)
		}
	}
	if len(info.AllowedCNs) > 0 && len(info.AllowedHostnames) > 0 {
		return fmt.Errorf("--%[1]s-cert-allowed-cn and --%[1]s-cert-allowed-hostname are mutually exclusive", name)
	}
	var store tlsport.Store = engine.Fixture{FS: n.cfg.FS, DataDir: n.cfg.DataDir, Base: name + "-revocations.json"}
	if n.diskless {
		store = tlsport.NoStore{}
	}
	err = p.Open(name, n.cfg.WithSuites(info), role, store, n.log)
	// Only these two files can end an open connection. The others can wait for the next handshake.
	if err == nil && info.TrustedCAFile+info.CRLFile != "" {
		n.tasks.Every(tlsport.ReloadInterval, func(*background.Task) { p.Reload() })
	}
	return err
}

// tlsPorts returns both ports by name, whether they are open or not.
func (n *process) tlsPorts() map[string]*tlsport.Port {
	return map[string]*tlsport.Port{"client": &n.clientTLS, "peer": &n.peerTLS}
}

// tlsFiles describes the TLS files in use.
func (n *process) tlsFiles() []*adminpb.TLSFile {
	return slices.Concat(n.clientTLS.Report(time.Now()), n.peerTLS.Report(time.Now()))
}
