package pki

import (
	"crypto/rand"
	"crypto/sha256"
	"crypto/x509"
	"math/big"
	"slices"
	"time"

	"github.com/hawser-kv/hawser/internal/textfile"
)

func signedBy(l *x509.RevocationList, ca *x509.Certificate) bool {
	return ca.CheckSignature(l.SignatureAlgorithm, l.RawTBSRevocationList, l.Signature) == nil
}

func serialText(n *big.Int) string { return n.Text(16) }

// revokedBy returns the serial numbers in the lists of a CA.
func (a *authority) revokedBy(ca *x509.Certificate) map[string]bool {
	key := string(ca.RawSubjectPublicKeyInfo)
	if a.revoked[key] != nil {
		return a.revoked[key]
	}
	serials := map[string]bool{}
	for _, l := range a.lists {
		if !signedBy(l, ca) {
			continue
		}
		for _, e := range l.RevokedCertificateEntries {
			serials[serialText(e.SerialNumber)] = true
		}
	}
	a.revoked[key] = serials
	return serials
}

func (a *authority) setLists(lists []*x509.RevocationList) {
	a.lists = lists
	a.revoked = map[string]map[string]bool{}
}

// absorb adds a list of one of the authority's CAs, and reports whether that has revoked anything more.
func (a *authority) absorb(l *x509.RevocationList) bool {
	for _, ca := range a.cas() {
		known := a.revokedBy(ca)
		isNews := func(e x509.RevocationListEntry) bool { return !known[serialText(e.SerialNumber)] }
		if slices.ContainsFunc(l.RevokedCertificateEntries, isNews) && signedBy(l, ca) {
			a.setLists(append(a.lists, l))
			return true
		}
	}
	return false
}

// absorbCopies takes in the revocations of the servers' lists, and of the directories that share a CA. The operator's own
// list may have come back from an older copy, or be lost.
func (d *Directory) absorbCopies() {
	for _, l := range append([]layout{d.layout}, d.sharers()...) {
		paths, _ := l.filesWhere(isListFile) // Another directory need not be on this machine.
		for _, path := range paths {
			lists, _ := textfile.RevocationLists(path) // A damaged copy must not prevent its replacement.
			for _, list := range lists {
				for _, a := range d.authorities {
					if a.absorb(list) {
						a.behind = d.relative(path)
					}
				}
			}
		}
	}
}

// revoke leaves the authority with one current list of a CA, which has all that the CA has revoked and some more.
func (a *authority) revoke(s *signer, serials ...*big.Int) error {
	now, ca := time.Now(), *s.certificate()
	next := &x509.RevocationList{Number: big.NewInt(now.Unix()), ThisUpdate: now.Add(-backdating), NextUpdate: now.Add(caValidity)}
	listed := map[string]bool{}
	add := func(e x509.RevocationListEntry) {
		if !listed[serialText(e.SerialNumber)] {
			listed[serialText(e.SerialNumber)] = true
			next.RevokedCertificateEntries = append(next.RevokedCertificateEntries, e)
		}
	}
	var own, others []*x509.RevocationList
	for _, l := range a.lists {
		if !signedBy(l, &ca) {
			others = append(others, l)
			continue
		}
		own = append(own, l)
		for _, e := range l.RevokedCertificateEntries {
			add(e)
		}
		if l.Number != nil && l.Number.Cmp(next.Number) >= 0 {
			next.Number.Add(l.Number, big.NewInt(1))
		}
	}
	before := len(listed)
	for _, serial := range serials {
		add(x509.RevocationListEntry{SerialNumber: serial, RevocationTime: now})
	}
	if len(own) == 1 && len(listed) == before && now.Before(own[0].NextUpdate) {
		return nil
	}
	// The CAs of kubeadm, cert-manager and openssl may lack what x509 demands of a list's signer. Servers, like etcd, do not demand it.
	ca.KeyUsage |= x509.KeyUsageCRLSign
	if len(ca.SubjectKeyId) == 0 {
		sum := sha256.Sum256(ca.RawSubjectPublicKeyInfo)
		ca.SubjectKeyId = sum[:20]
	}
	der, err := x509.CreateRevocationList(rand.Reader, next, &ca, s.key)
	if err != nil {
		return err
	}
	next, err = x509.ParseRevocationList(der)
	if err != nil {
		return err
	}
	a.setLists(append(others, next))
	return nil
}
