// Package pki keeps the directory of `hawser init` and `hawser cert`: a subdirectory for each server, and one for the
// operator, which alone has the keys of the CAs. A flat directory of another tool counts as an operator's.
//
// It replaces every file atomically, and an operation that was interrupted can be repeated. It never talks to a cluster.
package pki

import (
	"bytes"
	"cmp"
	"crypto/x509"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"github.com/hawser-kv/hawser/internal/textfile"
)

// Subdirectories of the whole, and of the operator's.
const (
	operatorDir = "operator"
	// replacedDir has the earlier certificates of each file, which stay valid until they are revoked.
	replacedDir = "replaced"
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

// authority is what the servers trust at a port.
type authority struct {
	port
	// bundleFile holds trusted, and listFile holds lists. Only bundleFile must exist.
	bundleFile, keyFile, listFile string
	trusted                       []*x509.Certificate
	lists                         []*x509.RevocationList
	// signers has the CA, and during its rotation also the successor. It is empty if the key is elsewhere.
	signers []*signer
}

// Directory is an open directory. Others cannot open it until Close.
type Directory struct {
	root, operator string
	lock           *os.File
	// authorities has that of the clients, and then that of the peers unless they share it.
	authorities []*authority
	// servers are the names of their subdirectories.
	servers []string
	// Step is the last step that a rotation has begun, or NoRotation.
	Step Step
	// Written lists the files that have changed, relative to the directory.
	Written []string
}

// Open reads a directory, or the one that an operator's belongs to.
func Open(path string) (_ *Directory, err error) {
	if path, err = filepath.Abs(path); err != nil {
		return nil, err
	}
	d := &Directory{root: path, operator: path}
	if inner := filepath.Join(path, operatorDir); exists(inner) {
		d.operator = inner
	} else if filepath.Base(path) == operatorDir {
		d.root = filepath.Dir(path)
	}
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

func (d *Directory) read() error {
	for _, p := range ports {
		base := filepath.Join(d.operator, p.prefix+"ca")
		a := &authority{port: p, bundleFile: firstExisting(base+".crt", base+".pem"), keyFile: keyFileOf(base), listFile: base + ".crl"}
		if a.bundleFile == "" && len(d.authorities) > 0 && d.root == d.operator {
			break
		} else if a.bundleFile == "" {
			return fmt.Errorf("%s has no %sca.crt or %[2]sca.pem; give --dir the directory of `hawser init`, or one with a CA", d.operator, p.prefix)
		}
		if err := a.read(filepath.Join(d.operator, rotationDir)); err != nil {
			return err
		}
		d.authorities = append(d.authorities, a)
	}
	if d.root != d.operator {
		entries, err := os.ReadDir(d.root)
		if err != nil {
			return err
		}
		for _, e := range entries {
			if _, err := os.Stat(filepath.Join(d.root, e.Name(), "peer.crt")); err == nil && e.Name() != operatorDir && e.Name()[0] != '.' {
				d.servers = append(d.servers, e.Name())
			}
		}
	}
	return d.readStep()
}

func (a *authority) read(rotation string) (err error) {
	if a.trusted, err = textfile.Certificates(a.bundleFile); err != nil {
		return err
	}
	if exists(a.listFile) {
		if a.lists, err = textfile.RevocationLists(a.listFile); err != nil {
			return err
		}
	}
	var pairs []CAFiles
	if old, next := a.rotationFiles(); exists(filepath.Join(rotation, next)) {
		old, next = filepath.Join(rotation, old), filepath.Join(rotation, next)
		pairs = []CAFiles{{old, old}, {next, next}}
	} else if _, err := textfile.Certificates(a.keyFile); err == nil {
		pairs = []CAFiles{{a.keyFile, a.keyFile}}
	} else if a.keyFile != "" {
		pairs = []CAFiles{{a.bundleFile, a.keyFile}}
	}
	for _, pair := range pairs {
		s, err := readSigner(pair.Cert, pair.Key)
		if err != nil {
			return err
		}
		if len(pairs) == 1 && !slices.ContainsFunc(a.trusted, s.inChain) {
			return fmt.Errorf("the CA of %s is not in %s; restore the file that was replaced", a.keyFile, a.bundleFile)
		}
		a.signers = append(a.signers, s)
	}
	return nil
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

// write replaces a file unless it has that content already.
func (d *Directory) write(path string, content []byte) error {
	if old, err := os.ReadFile(path); err == nil && bytes.Equal(old, content) {
		return nil
	}
	d.Written = append(d.Written, d.relative(path))
	return writeFile(path, content)
}

// create is createDirectory for a subdirectory.
func (d *Directory) create(name string, contents files) error {
	d.Written = append(d.Written, name+"/")
	return createDirectory(filepath.Join(d.root, name), contents)
}

func (d *Directory) relative(path string) string {
	return strings.TrimPrefix(path, d.root+string(filepath.Separator))
}

// publicFiles returns the authority's files in a server's directory.
func (a *authority) publicFiles() files {
	return files{a.prefix + "ca.crt": textfile.EncodeCertificates(a.trusted), a.prefix + "ca.crl": encodeLists(a.lists)}
}

// publish writes an authority's CAs and lists for the operator, and then for each server.
func (d *Directory) publish(a *authority) error {
	if err := cmp.Or(d.write(a.bundleFile, textfile.EncodeCertificates(a.trusted)), d.write(a.listFile, encodeLists(a.lists))); err != nil {
		return err
	}
	for _, server := range d.servers {
		for name, content := range a.publicFiles() {
			if err := d.write(filepath.Join(d.root, server, name), content); err != nil {
				return err
			}
		}
	}
	return nil
}
