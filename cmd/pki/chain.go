package pki

import (
	"bytes"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/hawser-kv/hawser/internal/textfile"
)

// isRoot reports whether a CA is its own issuer, by its name and by the key identifiers that it has.
func isRoot(ca *x509.Certificate) bool {
	namesOtherKey := len(ca.AuthorityKeyId) > 0 && len(ca.SubjectKeyId) > 0 && !bytes.Equal(ca.AuthorityKeyId, ca.SubjectKeyId)
	return bytes.Equal(ca.RawIssuer, ca.RawSubject) && !namesOtherKey
}

// isEndEntity reports whether a certificate is that of a client or a server. Tools such as `openssl req -x509` write
// CA:TRUE into those too, which their names and usages then contradict.
func isEndEntity(c *x509.Certificate) bool {
	hasNames := len(c.DNSNames)+len(c.IPAddresses)+len(c.URIs)+len(c.EmailAddresses) > 0
	hasPurposes := len(c.ExtKeyUsage) > 0
	switch {
	case !c.IsCA:
		return true
	case isRoot(c):
		return false
	case c.KeyUsage&x509.KeyUsageCertSign != 0:
		return hasNames && hasPurposes
	}
	return hasNames || hasPurposes || c.KeyUsage != 0
}

func byExpiry(a, b *x509.Certificate) int { return a.NotAfter.Compare(b.NotAfter) }

// longestFirst sorts certificates so that a renewed CA comes before its earlier certificates.
func longestFirst(certificates []*x509.Certificate) []*x509.Certificate {
	return slices.SortedStableFunc(slices.Values(certificates), func(a, b *x509.Certificate) int { return byExpiry(b, a) })
}

// chainOf returns a CA, followed by those above it that are among the known ones.
func chainOf(ca *x509.Certificate, known []*x509.Certificate) []*x509.Certificate {
	chain := []*x509.Certificate{ca}
	known = longestFirst(known)
	for {
		top := chain[len(chain)-1]
		i := slices.IndexFunc(known, func(c *x509.Certificate) bool { return !hasKeyOf(chain, c) && top.CheckSignatureFrom(c) == nil })
		if i < 0 {
			return chain
		}
		chain = append(chain, known[i])
	}
}

func hasKeyOf(certificates []*x509.Certificate, c *x509.Certificate) bool {
	return slices.ContainsFunc(certificates, func(other *x509.Certificate) bool { return sameKey(other, c) })
}

// verifyUnder checks a certificate for each of its purposes, as Go's clients and servers do that trust some CAs.
func verifyUnder(trusted []*x509.Certificate, c *x509.Certificate, intermediates []*x509.Certificate) error {
	usages := c.ExtKeyUsage
	if len(usages) == 0 {
		usages = []x509.ExtKeyUsage{x509.ExtKeyUsageAny}
	}
	for _, usage := range usages {
		_, err := c.Verify(x509.VerifyOptions{
			Roots: textfile.CertPool(trusted), Intermediates: textfile.CertPool(intermediates),
			KeyUsages: []x509.ExtKeyUsage{usage}, CurrentTime: time.Now().Truncate(time.Second),
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// verify checks a certificate against the constraints of the whole chain, including two that only OpenSSL applies.
func (s *signer) verify(c *x509.Certificate) error {
	if err := verifyUnder(s.chain[len(s.chain)-1:], c, s.chain); err != nil {
		return err
	}
	isServer := slices.Contains(c.ExtKeyUsage, x509.ExtKeyUsageServerAuth)
	name, err := parseHost(c.Subject.CommonName)
	actsAsHost := isServer && err == nil && len(c.DNSNames) == 0 && strings.Contains(name, ".")
	if actsAsHost && !s.permits(name) {
		return errors.New("clients take that name for a host's, which the CA's name constraints forbid; choose a name without a dot")
	}
	for _, ca := range s.chain {
		if !permitsSubject(ca, c) {
			return fmt.Errorf("the name constraints of %q forbid that subject", ca.Subject)
		}
	}
	return nil
}

// permits reports whether the name constraints of the chain allow a host. It tries it out, so that x509 decides.
func (s *signer) permits(host string) bool {
	like := withHosts(x509.Certificate{NotBefore: time.Now().Add(-backdating), NotAfter: time.Now().Add(backdating)}, host)
	trial, err := createCertificate(like, s.certificate(), s.key.Public(), s.key)
	if err != nil {
		return false
	}
	invalid, _ := errors.AsType[x509.CertificateInvalidError](verifyUnder(s.chain[len(s.chain)-1:], trial, s.chain))
	return invalid.Reason != x509.CANotAuthorizedForThisName
}

// permitsSubject applies a CA's constraints on directory names (RFC 5280, section 4.2.1.10), which x509 skips.
func permitsSubject(ca, c *x509.Certificate) bool {
	type subtree struct{ Base asn1.RawValue }
	var constraints struct {
		Permitted []subtree `asn1:"optional,tag:0"`
		Excluded  []subtree `asn1:"optional,tag:1"`
	}
	var subject pkix.RDNSequence
	// x509 has parsed the subject and the extension already.
	_, _ = asn1.Unmarshal(c.RawSubject, &subject)
	for _, e := range ca.Extensions {
		if e.Id.Equal(asn1.ObjectIdentifier{2, 5, 29, 30}) {
			_, _ = asn1.Unmarshal(e.Value, &constraints)
		}
	}
	// matches says for each directory name among the subtrees whether the subject begins with it.
	matches := func(subtrees []subtree) (all []bool) {
		const directoryName = 4
		for _, t := range subtrees {
			var base pkix.RDNSequence
			if _, err := asn1.Unmarshal(t.Base.Bytes, &base); err == nil && t.Base.Tag == directoryName {
				all = append(all, len(base) <= len(subject) && strings.EqualFold(subject[:len(base)].String(), base.String()))
			}
		}
		return all
	}
	permitted := matches(constraints.Permitted)
	return (len(permitted) == 0 || slices.Contains(permitted, true)) && !slices.Contains(matches(constraints.Excluded), true)
}
