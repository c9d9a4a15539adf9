package pki

import (
	"cmp"
	"crypto/x509"
	"fmt"
	"path/filepath"
	"slices"

	"github.com/hawser-kv/hawser/internal/textfile"
)

// authority is what the servers trust at a port.
type authority struct {
	port
	// Only bundleFile must exist.
	bundleFile, keyFile, listFile string
	// bundle is the content of bundleFile, which clients get. It has the roots above an intermediate CA, because most clients
	// need them. trusted is what servers get. It lacks those roots, which may have signed other people's certificates.
	bundle, trusted []*x509.Certificate
	// lists are those of listFile, and of any copy that revokes more. behind then names such a copy.
	lists  []*x509.RevocationList
	behind string
	// revoked caches revokedBy, by the key of the CA.
	revoked map[string]map[string]bool
	// signers has the CA, and during its rotation also the successor. It is empty if the key is elsewhere.
	signers []*signer
}

// newAuthority returns the authority of a port, of which nothing is read yet.
func (l layout) newAuthority(p port) *authority {
	base := filepath.Join(l.operator, p.prefix+"ca")
	a := &authority{port: p, bundleFile: cmp.Or(firstExisting(base+".crt", base+".pem"), base+".crt"), keyFile: keyFileOf(base), listFile: base + ".crl"}
	a.setLists(nil)
	return a
}

// read reads the authority's CAs, keys and lists.
func (a *authority) read(l layout) (err error) {
	if a.bundle, err = textfile.Certificates(a.bundleFile); err != nil {
		return err
	}
	if exists(a.listFile) {
		if a.lists, err = textfile.RevocationLists(a.listFile); err != nil {
			return err
		}
	}
	var pairs []CAFiles
	rotation := filepath.Join(l.operator, rotationDir)
	if old, next := a.rotationFiles(); exists(filepath.Join(rotation, next)) {
		old, next = filepath.Join(rotation, old), filepath.Join(rotation, next)
		pairs = []CAFiles{{old, old}, {next, next}}
	} else if _, err := textfile.Certificates(a.keyFile); err == nil {
		pairs = []CAFiles{{a.keyFile, a.keyFile}}
	} else if a.keyFile != "" {
		pairs = []CAFiles{{a.bundleFile, a.keyFile}}
	}
	for _, pair := range pairs {
		s, err := readSigner(pair.Cert, pair.Key, a.bundle)
		if err != nil {
			return err
		}
		if len(pairs) == 1 && !slices.ContainsFunc(a.bundle, s.inChain) {
			return fmt.Errorf("the CA of %s is not in %s; restore the file that was replaced", a.keyFile, a.bundleFile)
		}
		a.signers = append(a.signers, s)
	}
	a.trusted = a.forServers(l)
	return nil
}

// forServers returns the bundle without the CAs above the directory's own, unless a server trusts them already.
func (a *authority) forServers(l layout) []*x509.Certificate {
	if l.isFlat() {
		return slices.Clone(a.bundle) // Servers and clients read the same file.
	}
	var above, ofServers []*x509.Certificate
	for _, s := range a.signers {
		if hasKeyOf(a.bundle, s.certificate()) {
			above = append(above, s.chain[1:]...)
		}
	}
	if len(a.signers) == 0 {
		above = chainOf(a.bundle[0], a.bundle)[1:]
	}
	for _, server := range l.servers {
		trusted, _ := textfile.Certificates(filepath.Join(l.root, server, a.prefix+"ca.crt")) // A damaged copy trusts nothing.
		ofServers = append(ofServers, trusted...)
	}
	return slices.DeleteFunc(slices.Clone(a.bundle), func(ca *x509.Certificate) bool { return hasKeyOf(above, ca) && !hasKeyOf(ofServers, ca) })
}

// bundleOf returns the CAs that an authority's clients need: the trusted ones, and all above them.
func (l layout) bundleOf(a *authority) []*x509.Certificate {
	bundle := slices.Clone(a.trusted)
	if l.isFlat() {
		return bundle
	}
	known := slices.Clone(a.bundle)
	for _, s := range a.signers {
		known = append(known, s.chain...)
	}
	for _, ca := range a.trusted {
		for _, above := range chainOf(ca, known)[1:] {
			if !hasKeyOf(bundle, above) {
				bundle = append(bundle, above)
			}
		}
	}
	return bundle
}

// completedBundles returns the changes that add missing roots to the bundles of clients.
func (d *Directory) completedBundles() (changes []change) {
	for _, a := range d.authorities {
		bundle := d.bundleOf(a)
		if slices.ContainsFunc(bundle, func(ca *x509.Certificate) bool { return !hasKeyOf(a.bundle, ca) }) {
			changes = append(changes, change{a.bundleFile, textfile.EncodeCertificates(bundle)})
		}
	}
	return changes
}

// cas returns the CAs whose certificates the servers accept.
func (a *authority) cas() []*x509.Certificate {
	cas := slices.Clone(a.trusted)
	for _, s := range a.signers {
		cas = append(cas, s.certificate())
	}
	return cas
}

// issuerOf returns the one of cas that has signed a certificate, or nil.
func (a *authority) issuerOf(c *x509.Certificate) *x509.Certificate {
	for _, ca := range a.cas() {
		if c.CheckSignatureFrom(ca) == nil {
			return ca
		}
	}
	return nil
}

// mergeLists leaves the authority with one current list for each CA whose key it has.
func (a *authority) mergeLists() error {
	for _, s := range a.signers {
		if err := a.revoke(s); err != nil {
			return err
		}
	}
	return nil
}

// publicFiles returns the authority's files in a server's directory.
func (a *authority) publicFiles() files {
	return files{a.prefix + "ca.crt": textfile.EncodeCertificates(a.trusted), a.prefix + "ca.crl": encodeLists(a.lists)}
}
