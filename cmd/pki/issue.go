package pki

import (
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"regexp"
	"slices"
	"time"

	"github.com/hawser-kv/hawser/internal/textfile"
)

// namePattern matches what is safe as a file's name and in a shell, and fits in a common name.
// Compiling it takes milliseconds, which the start of every command must not spend.
const namePattern = `^[\pL\pN_][\pL\pM\pN_.:@+-]{0,63}$`

// checkNewName refuses a name that is malformed or taken.
func (d *Directory) checkNewName(name string) error {
	if !regexp.MustCompile(namePattern).MatchString(name) || name == operatorDir {
		return PlanError{fmt.Errorf("%.80q is not a valid name: use up to 64 letters, digits and _.:@+-, begin with a letter or digit, and avoid %q", name, operatorDir)}
	}
	base := filepath.Join(d.operator, name)
	if taken := firstExisting(base+".crt", base+".pem", keyFileOf(base), filepath.Join(d.root, name)); taken != "" {
		return fmt.Errorf("%s exists, and is never overwritten; choose another name, or use `hawser cert renew`", taken)
	}
	return nil
}

// IssueClient writes a certificate and its key to the operator's directory. It logs in as the user of that name,
// unless it is anonymous.
func (d *Directory) IssueClient(name string, anonymous bool, validity time.Duration) error {
	_, err := d.signerOf(d.authorityOf(client))
	if err := errors.Join(err, d.checkNewName(name)); err != nil {
		return err
	}
	like := clientLike(name)
	if anonymous {
		like.Subject = pkix.Name{Organization: []string{name}}
	}
	base := filepath.Join(d.operator, name)
	made, err := d.issue(d.authorityOf(client), base, like, validity)
	if err != nil {
		return err
	}
	return d.write(append(d.recordChanges(), change{base + ".key", made[name+".key"]}, change{base + ".crt", made[name+".crt"]})...)
}

// issue returns the files BASE.key and BASE.crt of a new certificate, and adds it to the record.
func (d *Directory) issue(a *authority, base string, like *x509.Certificate, validity time.Duration) (files, error) {
	key, err := newKey(nil)
	if err != nil {
		return nil, err
	}
	chain, err := d.sign(a, like, key.Public(), validity)
	if err != nil {
		return nil, err
	}
	d.record.add(d.entryOf(base+".crt"), chain[0])
	name := filepath.Base(base)
	return files{name + ".key": encodeKey(key), name + ".crt": textfile.EncodeCertificates(chain)}, nil
}

func clientLike(user string) *x509.Certificate {
	return &x509.Certificate{Subject: pkix.Name{CommonName: user}, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth}}
}

// IssueServer writes the directory of a server that has no configuration file, such as a proxy.
func (d *Directory) IssueServer(name string, hosts []string, validity time.Duration) error {
	if d.isFlat() {
		return fmt.Errorf("a server needs a directory of `hawser init`, which takes existing CAs with --ca and --peer-ca")
	}
	hosts, err := parseHosts(hosts)
	if err != nil {
		return err
	}
	made, err := d.serverFiles(name, hosts, validity)
	if err != nil {
		return err
	}
	if err := d.publishIfBehind(); err != nil {
		return err
	}
	return d.create(name, made)
}

// publishIfBehind writes the record, and the lists if the operator's lack something that a new server gets.
func (d *Directory) publishIfBehind() error {
	return d.publish(slices.DeleteFunc(slices.Clone(d.authorities), func(a *authority) bool { return a.behind == "" && exists(a.listFile) })...)
}

// serverFiles returns the TLS files of a new server.
func (d *Directory) serverFiles(name string, hosts []string, validity time.Duration) (files, error) {
	if err := d.checkNewName(name); err != nil {
		return nil, err
	}
	made := files{}
	for i, a := range d.authorities {
		s, err := d.signerOf(a)
		if err != nil {
			return nil, err
		}
		names := hosts
		if i == client {
			names = slices.Concat(hosts, slices.DeleteFunc(slices.Clone(loopbackHosts), func(host string) bool { return !s.permits(host) }))
		} else if (Node{Hosts: hosts}).IsLocal() {
			// A peer may connect from every address in its certificate, and one on a loopback address does so from 127.0.0.1.
			names = slices.Concat(hosts, []string{"127.0.0.1"})
			if s.permits("localhost") {
				names = append(names, "localhost")
			}
		}
		like := withHosts(x509.Certificate{Subject: pkix.Name{CommonName: name}, ExtKeyUsage: a.usages}, names...)
		pair, err := d.issue(a, filepath.Join(d.root, name, a.certificate), like, validity)
		if err != nil {
			return nil, err
		}
		if err := a.mergeLists(); err != nil {
			return nil, err
		}
		maps.Copy(made, pair)
		maps.Copy(made, a.publicFiles())
	}
	return made, nil
}
