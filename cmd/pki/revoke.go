package pki

import (
	"crypto/x509"
	"fmt"
	"slices"

	"github.com/hawser-kv/hawser/internal/risk"
)

// Revoke adds the named certificates and all that they have replaced to the revocation lists, or only the latter.
// Their renewals with the same key go with them, whether or not a record has those.
func (d *Directory) Revoke(names []string, onlyReplaced bool) error {
	all, err := d.Certificates()
	if err != nil {
		return err
	}
	if !onlyReplaced {
		names = slices.Concat(names, d.filesIssuedTo(all, names))
	}
	found, err := d.find(all, names)
	if err != nil {
		return err
	}
	var kept []Certificate
	if onlyReplaced {
		kept = found
	}
	revoked := map[*authority][]*x509.Certificate{}
	for _, c := range found {
		certificates, err := d.revokedWith(c, onlyReplaced)
		if err != nil {
			return err
		}
		revoked[c.authority] = append(revoked[c.authority], certificates...)
	}
	for a, certificates := range revoked {
		for _, c := range certificates {
			if err := a.checkRevocable(c, certificates, all); err != nil {
				return err
			}
		}
	}
	for a, certificates := range revoked {
		for _, s := range a.signers {
			if err := a.revoke(s, s.serialsOf(certificates, kept)...); err != nil {
				return err
			}
		}
	}
	for _, l := range d.sharers() {
		for a := range revoked {
			if slices.ContainsFunc(a.signers, l.isClusterOf) {
				d.note("The cluster of %s trusts the same CA. Unless you have done so, revoke there too.", l.root)
			}
		}
	}
	return d.publish(slices.DeleteFunc(slices.Clone(d.authorities), func(a *authority) bool { return revoked[a] == nil })...)
}

// filesIssuedTo returns the paths of the certificates that were issued under some names, wherever in the directory they have
// been moved. The names of another tool's files say nothing about their holders.
func (d *Directory) filesIssuedTo(all []Certificate, names []string) (paths []string) {
	for _, c := range all {
		if !d.isFlat() && c.authority != nil && slices.Contains(names, holderOf(c.Certificate)) {
			paths = append(paths, c.path)
		}
	}
	return paths
}

// recordsFor returns the records that may show what a certificate has replaced. Another directory may have issued it, so
// they include those of the directories that share a CA, and the one beside the file.
func (d *Directory) recordsFor(c Certificate) ([]record, error) {
	others := d.sharers()
	isRecorded := d.record.has(c.Certificate)
	if !isRecorded {
		around, err := locateAround(c.path)
		if err != nil {
			return nil, err
		}
		others = append(others, around)
	}
	records := []record{d.record}
	for _, l := range others {
		r, err := l.readRecord()
		if err != nil {
			return nil, err
		}
		records = append(records, r)
		isRecorded = isRecorded || r.has(c.Certificate) && exists(l.recordPath())
	}
	if !isRecorded {
		d.note("No record has %s. If it has replaced a certificate, revoke that too, or name the file in the directory that issued it.", c.File)
	}
	return records, nil
}

// revokedWith returns what the revocation of a certificate covers.
func (d *Directory) revokedWith(c Certificate, onlyReplaced bool) ([]*x509.Certificate, error) {
	records, err := d.recordsFor(c)
	if err != nil {
		return nil, err
	}
	if !onlyReplaced {
		all := lineage(c.Certificate, records, sameKey)
		d.note("%s: revoked %s of %q.", c.File, risk.Amount(len(all), "certificate"), holderOf(c.Certificate))
		return all, nil
	}
	earlier := slices.DeleteFunc(lineage(c.Certificate, records, (*x509.Certificate).Equal), c.Equal)
	if !slices.ContainsFunc(earlier, func(old *x509.Certificate) bool { return !sameKey(old, c.Certificate) }) {
		return nil, fmt.Errorf("%s has replaced no other key; run `hawser cert renew --new-key` first", c.File)
	}
	d.note("%s: revoked %s that it has replaced.", c.File, risk.Amount(len(earlier), "certificate"))
	return earlier, nil
}

// checkRevocable refuses a certificate that no list of this directory can revoke, or only together with one of the files
// that are not meant.
func (a *authority) checkRevocable(c *x509.Certificate, meant []*x509.Certificate, files []Certificate) error {
	ca := a.issuerOf(c)
	if ca == nil {
		return nil // Its CA has been retired.
	}
	if !slices.ContainsFunc(a.signers, func(s *signer) bool { return s.issued(c) }) {
		return fmt.Errorf("a certificate of %q is from the trusted CA %q, whose key is not here; revoke it there, or remove that CA from %s", holderOf(c), ca.Subject, a.bundleFile)
	}
	for _, other := range files {
		if other.SerialNumber.Cmp(c.SerialNumber) == 0 && a.issuerOf(other.Certificate) == ca && !other.isAnchor && !slices.ContainsFunc(meant, other.Equal) {
			return fmt.Errorf("%s has the serial number of a certificate of %q, and would be revoked with it; renew it first, or name it too", other.File, holderOf(c))
		}
	}
	return nil
}
