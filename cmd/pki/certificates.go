package pki

import (
	"crypto/x509"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"time"

	"github.com/hawser-kv/hawser/internal/keyserial"
	"github.com/hawser-kv/hawser/internal/textfile"
)

// Certificate is a certificate in a directory.
type Certificate struct {
	*x509.Certificate
	// Name is that of the server, or of the file without its extension. File is relative to the directory.
	Name, File string
	Revoked    bool
	// Missing means that the file is gone, and only the record has the certificate.
	Missing bool

	path string
	// isAnchor is set for one of the directory's CAs, or one above them.
	isAnchor bool
	// authority has issued the certificate. It is nil for an anchor, and if the issuer is not trusted here.
	authority *authority
}

// Foreign reports whether the certificate is neither a CA's, nor issued by one of the directory.
func (c Certificate) Foreign() bool {
	return !c.isAnchor && c.authority == nil && isEndEntity(c.Certificate)
}

// Certificates returns the operator's certificates, those of the servers without their copies of the CAs, and then the
// last one of each file that is gone, unless it has expired or its CA is retired.
func (d *Directory) Certificates() (all []Certificate, _ error) {
	paths, err := d.filesWhere(isCertificateFile)
	if err != nil {
		return nil, err
	}
	for _, path := range paths {
		found, err := d.readFile(path)
		if err != nil {
			return nil, err
		}
		for _, c := range found {
			if !d.isServers(path) || c.authority != nil || c.Foreign() {
				all = append(all, c)
			}
		}
	}
	for _, entry := range slices.Sorted(maps.Keys(d.record)) {
		path := d.fileOf(entry)
		if exists(path) || len(d.record[entry]) == 0 {
			continue
		}
		c := d.describe(path, d.record[entry][len(d.record[entry])-1])
		c.Missing = true
		if c.authority != nil && time.Now().Before(slices.MaxFunc(d.record[entry], byExpiry).NotAfter) {
			all = append(all, c)
		}
	}
	return all, nil
}

// readFile returns the certificate that a file is for, or all of them if it has only those of CAs.
func (d *Directory) readFile(path string) (found []Certificate, _ error) {
	certificates, err := textfile.Certificates(path)
	for _, parsed := range certificates {
		c := d.describe(path, parsed)
		if !c.isAnchor && isEndEntity(parsed) {
			return []Certificate{c}, nil
		}
		found = append(found, c)
	}
	if i := slices.IndexFunc(found, func(c Certificate) bool { return c.authority != nil }); i >= 0 {
		return found[i : i+1], nil
	}
	return found, err
}

// describe finds the authority of a file's certificate, and whether that has revoked it.
func (d *Directory) describe(path string, parsed *x509.Certificate) Certificate {
	c := Certificate{Certificate: parsed, Name: d.nameOf(path), File: d.relative(path), path: path}
	for _, a := range d.authorities {
		if hasKeyOf(a.bundle, parsed) || slices.ContainsFunc(a.signers, func(s *signer) bool { return s.inChain(parsed) }) {
			c.isAnchor = true
			return c
		}
	}
	for _, a := range d.authorities {
		ca := a.issuerOf(parsed)
		if ca != nil && (len(a.signers) == 0 || slices.ContainsFunc(a.signers, func(s *signer) bool { return sameKey(s.certificate(), ca) })) {
			c.authority = a
			revoked := a.revokedBy(ca)
			c.Revoked = revoked[serialText(parsed.SerialNumber)] || revoked[serialText(keyserial.Of(parsed))]
		}
	}
	return c
}

// find returns the certificates that the directory's CAs have issued under some names, or in some files.
func (d *Directory) find(all []Certificate, names []string) (found []Certificate, _ error) {
	for _, name := range names {
		path, err := filepath.Abs(name)
		named := slices.DeleteFunc(slices.Clone(all), func(c Certificate) bool { return c.Name != name && c.File != name && c.path != path })
		if err == nil && len(named) == 0 && exists(path) {
			named, err = d.readFile(path)
		}
		if err != nil {
			return nil, err
		} else if len(named) == 0 {
			return nil, fmt.Errorf("%q is neither a name in `hawser cert list` nor a file", name)
		}
		for _, c := range named {
			if c.isAnchor {
				return nil, fmt.Errorf("%s is a CA; `hawser cert rotate` replaces one", c.File)
			} else if c.authority == nil {
				return nil, fmt.Errorf("%s was issued by %q, which is not a CA of this directory", c.File, c.Issuer)
			} else if _, err := d.signerOf(c.authority); err != nil {
				return nil, err
			}
			if !slices.ContainsFunc(found, func(other Certificate) bool { return other.path == c.path }) {
				found = append(found, c)
			}
		}
	}
	return found, nil
}
