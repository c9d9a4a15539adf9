package tlsport

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"io/fs"
	"os"
	"slices"

	"github.com/hawser-kv/hawser/internal/textfile"
	"github.com/hawser-kv/hawser/proto/adminpb"
)

// The purposes of a port's TLS files.
const (
	servingFile = iota // the certificate for incoming connections, with its key
	callingFile        // that for outgoing ones, if it is another
	trustedFile
	revokedFile
	revokedEver // no file: the lists of revokedFile, and all that earlier ones have revoked
	tlsPurposes
)

// tlsSet has the content of each file, or nil for one that is not configured.
type tlsSet [tlsPurposes]*tlsContent

// tlsContent is what a TLS file has held at one time. It is immutable.
type tlsContent struct {
	pair *tls.Certificate
	// certificates are the chain of pair, or else the authorities, which are also in pool.
	certificates []*x509.Certificate
	pool         *x509.CertPool
	lists        []revocationList
	revoked      revocations
	fingerprints []string
}

func (c *tlsContent) chain() []*x509.Certificate {
	if c == nil {
		return nil
	}
	return c.certificates
}

// tlsFile follows one file on disk, or a certificate and its key.
type tlsFile struct {
	purpose int
	flag    string
	paths   []string

	// seen describes the files at the last look. It has nil for one that was missing.
	seen [2]fs.FileInfo
	// newest is the last content that could be read, and err what has been wrong since then.
	newest *tlsContent
	err    error
	// rejected says why the port does not use what is on disk.
	rejected error
}

// look reports whether a file has changed since the last call. It follows symbolic links.
func (f *tlsFile) look() (changed bool) {
	for i, path := range f.paths {
		was := f.seen[i]
		is, _ := os.Stat(path) // read reports the error
		f.seen[i] = is
		changed = changed || (is == nil) != (was == nil) || is != nil && (!os.SameFile(is, was) || is.Size() != was.Size() || !is.ModTime().Equal(was.ModTime()))
	}
	return changed
}

// mayRecover reports that the last read has failed for a reason outside the file, such as its permissions.
func (f *tlsFile) mayRecover() bool { return errors.As(f.err, new(*fs.PathError)) }

// read replaces newest if the files are valid and hold something else.
func (f *tlsFile) read() {
	c := new(tlsContent)
	var lists []*x509.RevocationList
	switch f.purpose {
	case trustedFile:
		c.certificates, f.err = textfile.Certificates(f.paths[0])
		c.pool = textfile.CertPool(c.certificates)
	case revokedFile:
		lists, f.err = textfile.RevocationLists(f.paths[0])
	default:
		if c.pair, f.err = textfile.KeyPair(f.paths[0], f.paths[1]); f.err == nil {
			c.certificates, f.err = x509.ParseCertificates(slices.Concat(c.pair.Certificate...))
		}
	}
	for _, certificate := range c.certificates {
		c.fingerprints = append(c.fingerprints, adminpb.Fingerprint(certificate.Raw))
	}
	for _, list := range lists {
		c.lists = append(c.lists, newRevocationList(list))
		c.fingerprints = append(c.fingerprints, adminpb.Fingerprint(list.Raw))
	}
	if f.err == nil && (f.newest == nil || !slices.Equal(f.newest.fingerprints, c.fingerprints)) {
		f.newest = c
	}
}
