package pki

import (
	"bytes"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"fmt"
	"maps"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/hawser-kv/hawser/internal/textfile"
)

// Certificate is a certificate in a directory.
type Certificate struct {
	*x509.Certificate
	// Name is that of the server, or of the file without its extension. File is relative to the directory.
	Name, File string
	Revoked    bool

	path string
	// authority has issued the certificate. It is nil for that of a CA, and if the issuer is not trusted here.
	authority *authority
}

// Foreign reports whether the certificate is neither a CA's, nor issued by one of the directory.
func (c Certificate) Foreign() bool { return !c.IsCA && c.authority == nil }

// Certificates returns the operator's certificates, and then those of the servers without their copies of the CAs.
func (d *Directory) Certificates() (all []Certificate, _ error) {
	for _, server := range append([]string{""}, d.servers...) {
		dir := d.operator
		if server != "" {
			dir = filepath.Join(d.root, server)
		}
		entries, err := os.ReadDir(dir)
		if err != nil {
			return nil, err
		}
		for _, e := range entries {
			path, extension := filepath.Join(dir, e.Name()), filepath.Ext(e.Name())
			isKey := func(a *authority) bool { return a.keyFile == path }
			if e.Name()[0] == '.' || slices.ContainsFunc(d.authorities, isKey) || extension != ".crt" && extension != ".pem" {
				continue
			}
			if text, err := textfile.Read(path, maxFileBytes); err == nil && extension == ".pem" && !bytes.Contains(text, []byte("CERTIFICATE-----")) {
				continue // a key, a request or a list
			}
			found, err := d.readFile(path)
			if err != nil {
				return nil, err
			}
			for _, c := range found {
				if server != "" {
					c.Name = server
				}
				if server == "" || !c.IsCA {
					all = append(all, c)
				}
			}
		}
	}
	return all, nil
}

// readFile returns the first certificate of a file that is not a CA's, or else all of them.
func (d *Directory) readFile(path string) (found []Certificate, _ error) {
	certificates, err := textfile.Certificates(path)
	for _, parsed := range certificates {
		c := Certificate{Certificate: parsed, Name: strings.TrimSuffix(filepath.Base(path), filepath.Ext(path)), File: d.relative(path), path: path}
		if c.IsCA {
			found = append(found, c)
			continue
		}
		for _, a := range d.authorities {
			issued := func(s *signer) bool { return s.issued(parsed) }
			if slices.ContainsFunc(a.signers, issued) || len(a.signers) == 0 && slices.ContainsFunc(a.trusted, func(ca *x509.Certificate) bool { return parsed.CheckSignatureFrom(ca) == nil }) {
				c.authority, c.Revoked = a, isRevoked(a.lists, parsed)
			}
		}
		return []Certificate{c}, nil
	}
	return found, err
}

// find returns the certificates that the directory's CAs have issued under some names, or in some files.
func (d *Directory) find(names []string) (found []Certificate, _ error) {
	all, err := d.Certificates()
	if err != nil {
		return nil, err
	}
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
			if c.IsCA {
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
	s, err := d.signerOf(d.authorityOf(client))
	if err := errors.Join(err, d.checkNewName(name)); err != nil {
		return err
	}
	like, made := clientLike(name), files{}
	if anonymous {
		like.Subject = pkix.Name{Organization: []string{name}}
	}
	if err := s.issue(made, name, like, validity); err != nil {
		return err
	}
	if err := d.write(filepath.Join(d.operator, name+".key"), made[name+".key"]); err != nil {
		return err
	}
	return d.write(filepath.Join(d.operator, name+".crt"), made[name+".crt"])
}

func clientLike(user string) *x509.Certificate {
	return &x509.Certificate{Subject: pkix.Name{CommonName: user}, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth}}
}

// IssueServer writes the directory of a server that has no configuration file, such as a proxy.
func (d *Directory) IssueServer(name string, hosts []string, validity time.Duration) error {
	if d.root == d.operator {
		return fmt.Errorf("a server needs a directory of `hawser init`, which takes existing CAs with --ca and --peer-ca")
	}
	made, err := d.serverFiles(name, hosts, validity)
	if err != nil {
		return err
	}
	return d.create(name, made)
}

// serverFiles returns the TLS files of a new server.
func (d *Directory) serverFiles(name string, hosts []string, validity time.Duration) (files, error) {
	if err := d.checkNewName(name); err != nil {
		return nil, err
	}
	made := files{}
	for i, a := range d.authorities {
		names := hosts
		// A peer may connect from every address in its certificate, and one on a loopback address does so from 127.0.0.1.
		if i == client || (Node{Hosts: hosts}).IsLocal() {
			names = slices.Concat(hosts, []string{"localhost", "127.0.0.1"})
		}
		like := &x509.Certificate{Subject: pkix.Name{CommonName: name}, ExtKeyUsage: a.usages}
		for j, host := range names {
			if err := checkHost(host); err != nil {
				return nil, err
			} else if ip := net.ParseIP(host); slices.Contains(names[:j], host) {
				continue
			} else if ip != nil {
				like.IPAddresses = append(like.IPAddresses, ip)
			} else {
				like.DNSNames = append(like.DNSNames, host)
			}
		}
		s, err := d.signerOf(a)
		if err == nil {
			err = s.issue(made, a.certificate, like, validity)
		}
		if err != nil {
			return nil, err
		}
		maps.Copy(made, a.publicFiles())
	}
	return made, nil
}

// hostPattern matches DNS names, but no mistyped IP address.
const hostPattern = `(?i)^([a-z0-9_][a-z0-9_-]{0,62}\.){0,16}[0-9]*[a-z][a-z0-9_-]{0,62}$`

func checkHost(host string) error {
	if ip := net.ParseIP(host); ip == nil && !regexp.MustCompile(hostPattern).MatchString(host) || ip.IsUnspecified() {
		return PlanError{fmt.Errorf("%.80q is not the IP address or DNS name of a machine", host)}
	}
	return nil
}

// Renew replaces the named certificates, or without names all that the directory's CAs have issued and not revoked.
func (d *Directory) Renew(names []string, newKeys bool, validity time.Duration) error {
	found, err := d.find(names)
	if len(names) == 0 {
		found, err = d.renewable()
	}
	if err != nil {
		return err
	}
	return d.renew(found, newKeys, validity)
}

func (d *Directory) renewable() ([]Certificate, error) {
	all, err := d.Certificates()
	return slices.DeleteFunc(all, func(c Certificate) bool { return c.authority == nil || c.Revoked }), err
}

// renew signs all certificates before it writes the first. A key comes before its certificate, so that a repetition after
// a crash replaces both.
func (d *Directory) renew(certificates []Certificate, newKeys bool, validity time.Duration) error {
	type write struct {
		path    string
		content []byte
	}
	var writes []write
	for _, c := range certificates {
		s, err := d.signerOf(c.authority)
		if err != nil {
			return err
		}
		public, keyFile := c.PublicKey, keyFileOf(strings.TrimSuffix(c.path, filepath.Ext(c.path)))
		switch {
		case c.Revoked && (!newKeys || keyFile == ""):
			return fmt.Errorf("%s is revoked, so its key may have leaked; give --new-key, with the old key beside the file", c.File)
		case newKeys && keyFile == "" && d.Step != Reissue:
			return fmt.Errorf("the key of %s is not beside it, so it cannot be replaced", c.File)
		case newKeys && keyFile != "":
			key, err := newKey(public)
			if err != nil {
				return err
			}
			public, writes = key.Public(), append(writes, write{keyFile, encodeKey(key)})
		case keyFile != "":
			if _, err := textfile.KeyPair(c.path, keyFile); err != nil {
				return fmt.Errorf("%w; --new-key replaces the key too", err)
			}
		}
		content, err := s.sign(c.Certificate, public, validity)
		if err != nil {
			return err
		}
		old, err := textfile.Read(c.path, maxFileBytes)
		if err != nil {
			return err
		}
		for block, rest := pem.Decode(old); block != nil; block, rest = pem.Decode(rest) {
			if block.Type != "CERTIFICATE" { // Some programs want the key in the same file.
				content = append(content, pem.EncodeToMemory(block)...)
			}
		}
		writes = append(writes, write{c.path, content})
	}
	for _, c := range certificates {
		if err := d.remember(c.path, c.Certificate); err != nil {
			return err
		}
	}
	for _, w := range writes {
		if err := d.write(w.path, w.content); err != nil {
			return err
		}
	}
	return nil
}

// replaced returns the certificates that a file had earlier and that have not expired, and where they are kept.
func (d *Directory) replaced(path string) (_ []*x509.Certificate, history string, err error) {
	history = filepath.Join(d.operator, replacedDir, strings.ReplaceAll(d.relative(path), string(filepath.Separator), ","))
	if !exists(history) {
		return nil, history, nil
	}
	earlier, err := textfile.Certificates(history)
	return slices.DeleteFunc(earlier, func(c *x509.Certificate) bool { return time.Now().After(c.NotAfter) }), history, err
}

// remember adds a certificate to those that a file had.
func (d *Directory) remember(path string, c *x509.Certificate) error {
	earlier, history, err := d.replaced(path)
	if err := errors.Join(err, os.MkdirAll(filepath.Dir(history), 0o700)); err != nil {
		return err
	}
	return writeFile(history, textfile.EncodeCertificates(append(slices.DeleteFunc(earlier, c.Equal), c)))
}

// Revoke adds the named certificates and all that they have replaced to the revocation lists, or only the latter.
func (d *Directory) Revoke(names []string, onlyReplaced bool) error {
	found, err := d.find(names)
	if err != nil {
		return err
	}
	revoked := map[*authority][]*x509.Certificate{}
	for _, c := range found {
		earlier, _, err := d.replaced(c.path)
		if err != nil {
			return err
		}
		hasOtherKey := func(old *x509.Certificate) bool {
			return !bytes.Equal(old.RawSubjectPublicKeyInfo, c.RawSubjectPublicKeyInfo)
		}
		if earlier = slices.DeleteFunc(earlier, c.Equal); !onlyReplaced {
			earlier = append(earlier, c.Certificate)
		} else if !slices.ContainsFunc(earlier, hasOtherKey) {
			return fmt.Errorf("%s has replaced no other key; run `hawser cert renew --new-key` first", c.File)
		}
		revoked[c.authority] = append(revoked[c.authority], earlier...)
	}
	for a, certificates := range revoked {
		for _, s := range a.signers {
			if a.lists, err = s.revoke(a.lists, certificates...); err != nil {
				return err
			}
		}
		if err := d.publish(a); err != nil {
			return err
		}
	}
	return nil
}
