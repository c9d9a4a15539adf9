package node

import (
	"bytes"
	"crypto/x509"
	"encoding/pem"
	"net/url"
	"os"
	"slices"

	"github.com/hawser-kv/hawser/cmd/config"
)

// peerTrustWarning says why a client with a certificate could connect to the peer port, where
// users and roles do not apply. It is empty if clients have no certificates or none would pass.
func peerTrustWarning(cfg *config.Config) string {
	const risk = "client certificates pass on the peer port, which gives access to all keys regardless of roles: "
	client, peer := cfg.ClientTLS, cfg.PeerTLS
	switch {
	case !client.ClientCertAuth && client.TrustedCAFile == "":
		return ""
	case slices.ContainsFunc(cfg.ListenPeerURLs, func(u url.URL) bool { return !config.IsSecure(u) }),
		!peer.ClientCertAuth && peer.TrustedCAFile == "":
		return risk + "it asks for no certificate; use https peer URLs with --peer-client-cert-auth and a separate CA in --peer-trusted-ca-file"
	case len(peer.AllowedCNs)+len(peer.AllowedHostnames) > 0:
		return ""
	case client.TrustedCAFile == peer.TrustedCAFile, trustsAny(readAuthorities(peer.TrustedCAFile), readAuthorities(client.TrustedCAFile)):
		return risk + "--peer-trusted-ca-file trusts a CA of --trusted-ca-file; use a separate CA for peers, or set --peer-cert-allowed-cn"
	}
	return ""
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

// readAuthorities returns the certificates in a PEM file. checkAuthorities reports bad files.
func readAuthorities(file string) (certs []*x509.Certificate) {
	rest, err := os.ReadFile(file)
	if err != nil {
		return nil
	}
	for {
		var block *pem.Block
		if block, rest = pem.Decode(rest); block == nil {
			return certs
		}
		if cert, err := x509.ParseCertificate(block.Bytes); err == nil {
			certs = append(certs, cert)
		}
	}
}
