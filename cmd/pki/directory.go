// Package pki keeps the directory of `hawser init` and `hawser cert`: a subdirectory for each server, and one for the
// operator, which alone has the keys of the CAs. A flat directory of another tool counts as an operator's.
//
// The directory keeps a record of what it has issued, and its revocations only grow.
// It replaces every file atomically, and an operation that was interrupted can be repeated. It never talks to a cluster.
package pki

import (
	"bytes"
	"crypto"
	"crypto/x509"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"github.com/hawser-kv/hawser/internal/textfile"
)

// Subdirectories of the whole, and of the operator's.
const (
	operatorDir = "operator"
	// recordDir has the certificates that each file has had, which stay valid until they are revoked.
	recordDir   = "replaced"
	rotationDir = "rotation"
)

// port is a server's port, with a CA of its own.
type port struct {
	// name begins the flag of the revocation list, and prefix the other flags and the CA's files.
	name, prefix string
	// certificate is the base name of a server's files.
	certificate string
	usages      []x509.ExtKeyUsage
}

const client, peer = 0, 1

var ports = [2]port{
	client: {"client", "", "server", []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth}},
	peer:   {"peer", "peer-", "peer", []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth}},
}

// Directory is an open directory. Others cannot open it until Close.
type Directory struct {
	layout
	lock *os.File
	// authorities has that of the clients, and then that of the peers unless they share it.
	authorities []*authority
	record      record
	// sharerPaths are the directories from which this one has taken a CA.
	sharerPaths []string
	// Step is the last step that a rotation has begun, or NoRotation.
	Step Step
	// Written lists the files that have changed, relative to the directory.
	Written []string
	// Notes are sentences about what a successful operation has done, or could not do.
	Notes []string
}

// Open reads a directory, or the one that an operator's belongs to.
func Open(path string) (*Directory, error) {
	l, err := locate(path)
	if err != nil {
		return nil, err
	}
	d := &Directory{layout: l}
	if d.lock, err = os.Open(d.operator); err != nil {
		return nil, err
	}
	if err = syscall.Flock(int(d.lock.Fd()), syscall.LOCK_EX|syscall.LOCK_NB); err != nil {
		err = fmt.Errorf("lock %s: %w; is another command working on it?", d.operator, err)
	} else {
		err = d.read()
	}
	if err != nil {
		d.Close()
		return nil, err
	}
	return d, nil
}

// Close releases the directory.
func (d *Directory) Close() { _ = d.lock.Close() }

// read reads all but the certificates. The caller holds the lock.
func (d *Directory) read() (err error) {
	// Another command may have added a server before the lock was taken.
	if d.layout, err = locate(d.root); err != nil {
		return err
	}
	for _, p := range ports {
		a := d.newAuthority(p)
		if !exists(a.bundleFile) && len(d.authorities) > 0 && d.isFlat() {
			break
		} else if !exists(a.bundleFile) {
			return fmt.Errorf("%s has no %sca.crt or %[2]sca.pem; give --dir the directory of `hawser init`, or one with a CA", d.operator, p.prefix)
		}
		if err := a.read(d.layout); err != nil {
			return err
		}
		d.authorities = append(d.authorities, a)
	}
	if d.record, err = d.readRecord(); err != nil {
		return err
	}
	if err := d.readSharers(); err != nil {
		return err
	}
	d.absorbCopies()
	return d.readStep()
}

func firstExisting(paths ...string) string {
	if i := slices.IndexFunc(paths, exists); i >= 0 {
		return paths[i]
	}
	return ""
}

// keyFileOf returns the key of a certificate file without its extension, as most tools or cfssl name it, or "".
func keyFileOf(base string) string { return firstExisting(base+".key", base+"-key.pem") }

func (d *Directory) authorityOf(port int) *authority {
	return d.authorities[min(port, len(d.authorities)-1)]
}

// signerOf returns the CA that signs for an authority now.
func (d *Directory) signerOf(a *authority) (*signer, error) {
	switch {
	case len(a.signers) == 0:
		return nil, fmt.Errorf("the key of %s is not beside it; put it in %sca.key", a.bundleFile, a.prefix)
	case d.Step >= Reissue:
		return a.signers[len(a.signers)-1], nil
	}
	return a.signers[0], nil
}

// sign returns the chain of a new certificate, which the servers accept with the directory's files.
func (d *Directory) sign(a *authority, like *x509.Certificate, key crypto.PublicKey, validity time.Duration) ([]*x509.Certificate, error) {
	s, err := d.signerOf(a)
	if err != nil {
		return nil, err
	}
	chain, err := s.sign(like, key, validity)
	if err != nil {
		return nil, err
	}
	if err := verifyUnder(a.trusted, chain[0], chain); err != nil {
		return nil, fmt.Errorf("servers with %s would reject a new certificate of %q: %w", a.bundleFile, like.Subject, err)
	}
	if ca := s.firstToEnd(); time.Until(ca.NotAfter) < validity {
		d.note("The CA %q expires on %s, and its certificates with it. Replace it before then with `hawser cert rotate`.", ca.Subject, ca.NotAfter.Format(time.DateOnly))
	}
	return chain, nil
}

// note adds a sentence to Notes, once.
func (d *Directory) note(format string, args ...any) {
	sentence := fmt.Sprintf(format, args...)
	if !slices.Contains(d.Notes, sentence) {
		d.Notes = append(d.Notes, sentence)
	}
}

// write replaces those files that have another content.
func (d *Directory) write(changes ...change) error {
	changes = slices.DeleteFunc(changes, func(c change) bool {
		old, err := os.ReadFile(c.path)
		return err == nil && bytes.Equal(old, c.content)
	})
	replaced, err := writeFiles(changes...)
	for _, c := range changes[:replaced] {
		if filepath.Dir(c.path) != d.recordPath() {
			d.Written = append(d.Written, d.relative(c.path))
		}
	}
	return err
}

// create is createDirectory for a subdirectory.
func (d *Directory) create(name string, contents files) error {
	d.Written = append(d.Written, name+"/")
	return createDirectory(filepath.Join(d.root, name), contents)
}

// publish writes the record, and the CAs and lists of some authorities for the operator and then for each server.
func (d *Directory) publish(authorities ...*authority) error {
	changes := d.recordChanges()
	for _, a := range authorities {
		if err := a.mergeLists(); err != nil {
			return err
		}
		changes = append(changes, change{a.bundleFile, textfile.EncodeCertificates(d.bundleOf(a))}, change{a.listFile, encodeLists(a.lists)})
		for _, server := range d.servers {
			for name, content := range a.publicFiles() {
				changes = append(changes, change{filepath.Join(d.root, server, name), content})
			}
		}
		a.behind = ""
	}
	return d.write(changes...)
}
