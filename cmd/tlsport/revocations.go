package tlsport

import (
	"cmp"
	"crypto/x509"
	"encoding/hex"
	"maps"
	"math"
	"math/big"
	"slices"

	"github.com/hawser-kv/hawser/proto/adminpb"
)

// authority is what a list or a certificate shows of the CA that has signed it. A serial number means something only
// together with it.
type authority struct {
	Name string `json:"name"`
	// KeyID is the authority key identifier, and Key the fingerprint of the public key. Either is empty if it is unknown.
	KeyID string `json:"key_id"`
	Key   string `json:"key"`
}

// is compares two authorities by the strongest evidence that both have.
func (a authority) is(other authority) bool {
	switch {
	case a.Key != "" && other.Key != "":
		return a.Key == other.Key
	case a.KeyID != "" && other.KeyID != "":
		return a.KeyID == other.KeyID
	}
	return a.Name == other.Name
}

func asAuthority(ca *x509.Certificate) authority {
	return authority{Name: ca.Subject.String(), KeyID: hex.EncodeToString(ca.SubjectKeyId), Key: adminpb.Fingerprint(ca.RawSubjectPublicKeyInfo)}
}

// issuerOf returns the authority of a certificate. It has a key if one of the verified chains goes on above the certificate.
func issuerOf(c *x509.Certificate, verified [][]*x509.Certificate) authority {
	for _, chain := range verified {
		i := slices.IndexFunc(chain, c.Equal)
		if i >= 0 && i+1 < len(chain) {
			return asAuthority(chain[i+1])
		}
	}
	return authority{Name: c.Issuer.String(), KeyID: hex.EncodeToString(c.AuthorityKeyId)}
}

// serials has serial numbers in hex, each with the Unix time until which a list that names it is current.
type serials map[string]int64

func serialText(n *big.Int) string { return n.Text(16) }

// revocationList is what a server needs of one list.
type revocationList struct {
	// signed has only the fields that a check of the signature reads.
	signed *x509.RevocationList
	issuer authority
	// currentUntil is the Unix time of its next update.
	currentUntil int64
	// held are the certificates that are only on hold, which a later list may release.
	revoked, held serials
}

func newRevocationList(list *x509.RevocationList) revocationList {
	const certificateHold = 6 // RFC 5280, section 5.3.1
	l := revocationList{
		signed:       &x509.RevocationList{SignatureAlgorithm: list.SignatureAlgorithm, RawTBSRevocationList: list.RawTBSRevocationList, Signature: list.Signature},
		issuer:       authority{Name: list.Issuer.String(), KeyID: hex.EncodeToString(list.AuthorityKeyId)},
		currentUntil: math.MaxInt64,
		revoked:      serials{},
		held:         serials{},
	}
	if !list.NextUpdate.IsZero() {
		l.currentUntil = list.NextUpdate.Unix()
	}
	for _, entry := range list.RevokedCertificateEntries {
		if entry.ReasonCode == certificateHold {
			l.held[serialText(entry.SerialNumber)] = l.currentUntil
		} else {
			l.revoked[serialText(entry.SerialNumber)] = l.currentUntil
		}
	}
	return l
}

// attributed returns the list with the key of its issuer, if that is one of the CAs.
func (l revocationList) attributed(cas []*x509.Certificate) revocationList {
	for _, ca := range cas {
		if ca.CheckSignature(l.signed.SignatureAlgorithm, l.signed.RawTBSRevocationList, l.signed.Signature) == nil {
			l.issuer.Key = asAuthority(ca).Key
		}
	}
	return l
}

// revocations are the revoked certificates of several authorities. A value is immutable.
type revocations map[authority]serials

// with returns the union of r and some certificates of an authority.
func (r revocations) with(a authority, more serials) revocations {
	if len(more) == 0 {
		return r
	}
	all := maps.Clone(more)
	for serial, until := range r[a] {
		all[serial] = max(all[serial], until)
	}
	union := revocations{}
	maps.Copy(union, r)
	union[a] = all
	return union
}

func (r revocations) has(issuer authority, serial string) bool {
	for a, revoked := range r {
		_, listed := revoked[serial]
		if listed && a.is(issuer) {
			return true
		}
	}
	return false
}

// currentOf returns the sorted serial numbers of an authority whose lists are current at a Unix time. A CA may drop
// expired certificates from later lists, so older revocations stay in force, but no list is expected to have them.
func (r revocations) currentOf(issuer authority, now int64) (current []string) {
	for a, revoked := range r {
		if !a.is(issuer) {
			continue
		}
		for serial, until := range revoked {
			if now <= until {
				current = append(current, serial)
			}
		}
	}
	slices.Sort(current)
	return slices.Compact(current)
}

func compareAuthorities(a, b authority) int {
	return cmp.Or(cmp.Compare(a.Name, b.Name), cmp.Compare(a.KeyID, b.KeyID), cmp.Compare(a.Key, b.Key))
}
