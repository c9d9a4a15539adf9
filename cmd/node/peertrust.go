package node

import (
	"bytes"
	"crypto/x509"
	"net"
	"net/url"
	"slices"

	"go.etcd.io/etcd/client/pkg/v3/transport"

	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/cmd/tlsport"
	"github.com/hawser-kv/hawser/internal/risk"
	"github.com/hawser-kv/hawser/internal/textfile"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// peerTrustWarning says why a client with a certificate could connect to the peer port, where
// users and roles do not apply. It is empty if clients have no certificates or none would pass.
func peerTrustWarning(cfg *config.Config) string {
	const danger = "client certificates pass on the peer port, which gives access to all keys regardless of roles: "
	switch {
	case !tlsport.VerifiesCallers(cfg.ClientTLS):
		return ""
	case !allDemandCertificates(cfg.ListenPeerURLs, cfg.PeerTLS):
		return danger + "it asks for no certificate; use https peer URLs with --peer-client-cert-auth and a separate CA in --peer-trusted-ca-file"
	case clientsPassAsPeers(cfg):
		return danger + "--peer-trusted-ca-file trusts a CA of --trusted-ca-file; use a separate CA for peers, or set --peer-cert-allowed-cn"
	}
	return ""
}

// proxyRisks returns what a member exposes by admitting standalone proxies, with authentication on or
// off. A proxy checks its clients by its own flags, so whoever can start one has all keys.
func proxyRisks(cfg *config.Config, logins bool) []risk.Risk {
	// Without these, a client's certificate gives all keys on the client port too.
	restrictsClients := logins || tlsport.LimitsNames(cfg.ClientTLS)
	switch {
	case !logins && !demandsClientCertificates(cfg):
		return nil
	case !allDemandCertificates(cfg.ListenPeerURLs, cfg.PeerTLS):
		return []risk.Risk{risk.New(risk.AcceptProxies, cfg.AcceptProxies,
			"this member's clients need a credential, but its peer port asks for none, so anybody could serve all keys through a proxy; "+
				"give the members https peer URLs with --peer-client-cert-auth and the proxy a peer certificate. Only the members can consent")}
	case restrictsClients && tlsport.VerifiesCallers(cfg.ClientTLS) && clientsPassAsPeers(cfg):
		return []risk.Risk{risk.New(risk.AcceptProxies, cfg.AcceptProxies,
			"this member's peer port accepts the certificates of clients, so any of them could serve all keys through a proxy; "+
				"give the members --peer-cert-allowed-cn or a separate CA for peers. Only the members can consent")}
	}
	return nil
}

// checkProxy refuses a standalone proxy that lacks a protection of a member.
func checkProxy(cfg *config.Config, member *placementpb.MemberDescription) error {
	var risks []risk.Risk
	switch {
	case member.DemandsClientCertificates && !allDemandCertificates(clientURLs(cfg), cfg.ClientTLS):
		risks = append(risks, risk.New(risk.AllowAnonymous, cfg.AllowAnonymous,
			"the members demand client certificates, and this proxy would serve their keys to clients without one; "+
				"give it only https client URLs, with --client-cert-auth and --trusted-ca-file"))
	case member.Encrypts && slices.ContainsFunc(clientURLs(cfg), isExposed):
		risks = append(risks, risk.New(risk.AllowLessProtection, cfg.AllowLessProtection,
			"the members serve other machines only with TLS, and this proxy would send them keys and tokens in the clear; give it https client URLs"))
	}
	if member.Audits && cfg.Audit.Path == "" {
		risks = append(risks, risk.New(risk.AllowLessProtection, cfg.AllowLessProtection,
			"the members keep an audit log, and no log would have the calls of this proxy's clients; give it --audit-log-path"))
	}
	return risk.Check(append(risks, cfg.WeakerSettings(member.Settings)...)...)
}

// encryptsClients reports whether a server has TLS for its clients, and only this machine can do without.
func encryptsClients(cfg *config.Config) bool {
	return slices.ContainsFunc(clientURLs(cfg), config.IsSecure) && !slices.ContainsFunc(clientURLs(cfg), isExposed)
}

// isExposed reports whether other machines can reach a listener without TLS.
func isExposed(u url.URL) bool {
	return u.Scheme == "http" && u.Hostname() != "localhost" && !net.ParseIP(u.Hostname()).IsLoopback()
}

func clientURLs(cfg *config.Config) []url.URL {
	return slices.Concat(cfg.ListenClientURLs, cfg.ListenClientHTTPURLs)
}

// demandsClientCertificates reports whether some client port does. A plain one beside it is usually for the local machine.
func demandsClientCertificates(cfg *config.Config) bool {
	return tlsport.VerifiesCallers(cfg.ClientTLS) && slices.ContainsFunc(clientURLs(cfg), config.IsSecure)
}

// allDemandCertificates reports whether a caller needs a certificate at each of the URLs.
func allDemandCertificates(listening []url.URL, info transport.TLSInfo) bool {
	return tlsport.VerifiesCallers(info) && !slices.ContainsFunc(listening, func(u url.URL) bool { return !config.IsSecure(u) })
}

// clientsPassAsPeers reports whether the peer port accepts any certificate of a CA for clients.
func clientsPassAsPeers(cfg *config.Config) bool {
	clients, peers := cfg.ClientTLS.TrustedCAFile, cfg.PeerTLS.TrustedCAFile
	ofPeers, _ := textfile.Certificates(peers) // The port reports a file that it cannot use.
	ofClients, _ := textfile.Certificates(clients)
	return !tlsport.LimitsNames(cfg.PeerTLS) && (clients == peers || trustsAny(ofPeers, ofClients))
}

// trustsAny reports whether one of the others has the key of a root, or is signed by one.
func trustsAny(roots, others []*x509.Certificate) bool {
	for _, root := range roots {
		for _, other := range others {
			if bytes.Equal(root.RawSubjectPublicKeyInfo, other.RawSubjectPublicKeyInfo) || other.CheckSignatureFrom(root) == nil {
				return true
			}
		}
	}
	return false
}
