package tlsport

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"time"

	"github.com/hawser-kv/hawser/internal/keyserial"
	"github.com/hawser-kv/hawser/internal/textfile"
)

// PeerRole is what a port's certificates do between nodes. The client port has the zero value, because only
// the clients know which authorities they trust, and which name they dial.
type PeerRole struct {
	Serves, Calls bool
	// ServerName replaces the hosts of URLs, which returns where the other members reach this one.
	ServerName string
	URLs       func() []string
}

// tlsFaults has an error or nil for each purpose.
type tlsFaults [tlsPurposes]error

// next returns the set to use after s: as much of newest as works together, and the faults of the whole.
// Revocations always apply, and a set that already fails is always replaced.
func (s tlsSet) next(newest tlsSet, now time.Time, role PeerRole) (tlsSet, tlsFaults) {
	if newest == s {
		return s, tlsFaults{}
	}
	s[revokedFile] = newest[revokedFile]
	s[revokedEver] = newest[revokedEver]
	newPairs, newTrust := newest, s
	newPairs[trustedFile], newTrust[trustedFile] = s[trustedFile], newest[trustedFile]
	for _, candidate := range []tlsSet{newest, newPairs, newTrust, s} {
		if candidate.faults(now, role) == (tlsFaults{}) {
			return candidate, newest.faults(now, role)
		}
	}
	return newest, tlsFaults{}
}

// faults says why connections would fail at a time.
func (s tlsSet) faults(now time.Time, role PeerRole) (found tlsFaults) {
	serving, calling := role, role
	serving.Calls, calling.Serves = role.Calls && s[callingFile] == nil, false
	found[servingFile], found[callingFile] = s.checkChain(s[servingFile].chain(), now, serving), s.checkChain(s[callingFile].chain(), now, calling)
	if chain := s[servingFile].chain(); len(chain) > 0 && !role.Serves && !role.Calls && !isForServers(chain[0]) {
		found[servingFile] = errors.New("the certificate is not for a server: its extended key usage lacks serverAuth")
	}
	if s[trustedFile] != nil && now.After(s.expiry(trustedFile)) {
		found[trustedFile] = fmt.Errorf("the authority has expired at %s", s.expiry(trustedFile).Format(time.RFC3339))
	}
	return found
}

func isForServers(c *x509.Certificate) bool {
	return len(c.ExtKeyUsage) == 0 || slices.Contains(c.ExtKeyUsage, x509.ExtKeyUsageServerAuth) || slices.Contains(c.ExtKeyUsage, x509.ExtKeyUsageAny)
}

// checkChain returns why one of the server's own certificates is unusable, or nil if there is none.
func (s tlsSet) checkChain(chain []*x509.Certificate, now time.Time, role PeerRole) error {
	switch {
	case len(chain) == 0:
		return nil
	case now.After(chain[0].NotAfter):
		return fmt.Errorf("the certificate has expired at %s", chain[0].NotAfter.Format(time.RFC3339))
	case now.Before(chain[0].NotBefore):
		return fmt.Errorf("the certificate is not valid before %s", chain[0].NotBefore.Format(time.RFC3339))
	case s[trustedFile] == nil:
		return nil
	}
	var err error
	if role.Serves {
		err = cmp.Or(s.checkAsPeer(chain, now, x509.ExtKeyUsageServerAuth), role.checkHosts(chain[0]))
	}
	if role.Calls && err == nil {
		err = s.checkAsPeer(chain, now, x509.ExtKeyUsageClientAuth)
	}
	if err != nil {
		return fmt.Errorf("a member with the same authorities rejects this server's certificate: %w", err)
	}
	return nil
}

// checkAsPeer verifies a chain as the other end of a peer connection does.
func (s tlsSet) checkAsPeer(chain []*x509.Certificate, now time.Time, usage x509.ExtKeyUsage) error {
	verified, err := chain[0].Verify(x509.VerifyOptions{
		Roots: s[trustedFile].pool, Intermediates: textfile.CertPool(chain[1:]), CurrentTime: now, KeyUsages: []x509.ExtKeyUsage{usage},
	})
	return cmp.Or(err, s.judge(&tls.ConnectionState{PeerCertificates: chain, VerifiedChains: verified}))
}

// checkHosts returns nil if a certificate is for one of the member's https URLs, or if it has none.
func (r PeerRole) checkHosts(leaf *x509.Certificate) (mismatch error) {
	for _, text := range r.URLs() {
		if u, err := url.Parse(text); err == nil && u.Scheme == "https" {
			if mismatch = leaf.VerifyHostname(cmp.Or(r.ServerName, u.Hostname())); mismatch == nil {
				break
			}
		}
	}
	return mismatch
}

// expiry returns when the first certificate of a chain expires. For the authorities it is when the last one that has
// signed the server's chain expires, or the last of all if none has: a bundle may keep expired ones that nobody uses.
func (s tlsSet) expiry(purpose int) time.Time {
	byExpiry := func(a, b *x509.Certificate) int { return a.NotAfter.Compare(b.NotAfter) }
	all := s[purpose].certificates
	if purpose != trustedFile {
		return slices.MinFunc(all, byExpiry).NotAfter
	}
	issuers := slices.DeleteFunc(slices.Clone(all), func(ca *x509.Certificate) bool {
		return !slices.ContainsFunc(s[servingFile].chain(), func(c *x509.Certificate) bool { return c.CheckSignatureFrom(ca) == nil })
	})
	if len(issuers) == 0 {
		issuers = all
	}
	return slices.MaxFunc(issuers, byExpiry).NotAfter
}

var errUntrusted = errors.New("the certificate's authority is no longer trusted")

// judge returns why the other end of a connection must not go on: it is revoked, or errUntrusted.
func (s tlsSet) judge(state *tls.ConnectionState) error {
	verified := slices.Concat(state.VerifiedChains...)
	for i, c := range state.PeerCertificates {
		// No CA revokes a root, which may have the serial number of a certificate that it has issued.
		isRoot := i > 0 && slices.Equal(c.RawIssuer, c.RawSubject)
		if !isRoot && s.revokes(c, state.VerifiedChains) {
			return fmt.Errorf("the certificate with serial number %x is revoked", c.SerialNumber)
		}
	}
	// A renewed authority has the same name and key.
	trusted := func(c *x509.Certificate) bool {
		return slices.ContainsFunc(s[trustedFile].certificates, func(ca *x509.Certificate) bool {
			return slices.Equal(ca.RawSubjectPublicKeyInfo, c.RawSubjectPublicKeyInfo) && slices.Equal(ca.RawSubject, c.RawSubject)
		})
	}
	if s[trustedFile] != nil && len(verified) > 0 && !slices.ContainsFunc(verified, trusted) {
		return errUntrusted
	}
	return nil
}

// revokes reports whether the issuer of a certificate has revoked it, or its subject's key.
func (s tlsSet) revokes(c *x509.Certificate, verified [][]*x509.Certificate) bool {
	if s[revokedEver] == nil || len(s[revokedEver].revoked) == 0 {
		return false
	}
	revoked, issuer := s[revokedEver].revoked, issuerOf(c, verified)
	return revoked.has(issuer, serialText(c.SerialNumber)) || revoked.has(issuer, serialText(keyserial.Of(c)))
}
