package pki

import (
	"cmp"
	"crypto/x509"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/hawser-kv/hawser/proto/adminpb"
)

// Step is a step of the rotation of CAs.
type Step int

const (
	NoRotation Step = iota
	// Trust adds the new CAs to the trusted ones.
	Trust
	// Reissue gives everybody a new key and a certificate of the new CAs.
	Reissue
	// Retire removes the old CAs, and ends the rotation.
	Retire
)

func (s Step) String() string { return [...]string{"none", "trust", "reissue", "retire"}[s] }

// A rotation is a directory with the old and the new CAs, and an empty file for each step that has begun. That file is
// written first, and the rest of a step follows from it.

func (a *authority) rotationFiles() (old, next string) {
	return "old-" + a.prefix + "ca.key", "new-" + a.prefix + "ca.key"
}

func (d *Directory) stepFile(s Step) string {
	return filepath.Join(d.operator, rotationDir, s.String())
}

func (d *Directory) readStep() error {
	for s := Trust; s <= Retire && exists(d.stepFile(s)); s++ {
		d.Step = s
	}
	if dir := filepath.Join(d.operator, rotationDir); d.Step == NoRotation && exists(dir) {
		return fmt.Errorf("%s lacks the file %s; restore it, or move the directory away", dir, Trust)
	}
	return nil
}

// Rotation holds the choices of a step.
type Rotation struct {
	// Only, unless empty, is the port whose CA is replaced. CAs are the new ones, of clients and of peers. Both apply to Trust.
	Only string
	CAs  [2]CAFiles
	// Validity is that of the new certificates.
	Validity time.Duration
	// Arrived fails unless the cluster uses the directory's files.
	Arrived func() error
}

// Rotate takes the next step once the cluster uses the files of the last one, or completes a step that has begun.
func (d *Directory) Rotate(step Step, r Rotation) error {
	switch {
	case step == Retire && d.Step == NoRotation:
		return nil // It has ended.
	case step < d.Step || step > d.Step+1:
		return fmt.Errorf("this step is out of order; run `hawser cert rotate %s`", min(d.Step+1, Retire))
	case step == d.Step && (r.CAs != [2]CAFiles{} || r.Only != ""):
		return errors.New("the rotation has begun, and its CAs are chosen; repeat the step without naming any")
	}
	if err := d.completeStep(r.Validity); err != nil || step == d.Step {
		return err
	}
	var err error
	if step == Trust {
		err = d.beginRotation(r)
	} else if err = r.Arrived(); err == nil {
		err = writeFile(d.stepFile(step), nil)
	}
	if err != nil {
		return err
	}
	d.Step = step
	return d.completeStep(r.Validity)
}

func (d *Directory) beginRotation(r Rotation) error {
	state, successors := files{Trust.String(): nil}, map[*authority]*signer{}
	var cas [2][]*signer // the old and the new one of each port
	for i, p := range ports {
		if i == len(d.authorities) || r.Only != "" && r.Only != p.name {
			if r.CAs[i] != (CAFiles{}) || r.Only == p.name {
				return fmt.Errorf("this rotation has no CA of %ss to replace", p.name)
			} else if i < len(d.authorities) {
				cas[i] = d.authorities[i].signers
			}
			continue
		}
		a := d.authorities[i]
		old, err := d.signerOf(a)
		if err != nil {
			return err
		}
		next, err := r.CAs[i].signer(p)
		if err != nil {
			return err
		} else if next.inChain(old.certificate()) || old.inChain(next.certificate()) {
			return fmt.Errorf("the new CA of %ss has the key of the old one, or one has signed the other; give another CA", p.name)
		}
		oldFile, nextFile := a.rotationFiles()
		state[oldFile], state[nextFile], successors[a], cas[i] = old.encode(), next.encode(), next, []*signer{old, next}
	}
	if err := checkSeparate(cas[client], cas[peer]); err != nil {
		return err
	}
	if err := r.Arrived(); err != nil {
		return err
	}
	for a, next := range successors {
		a.signers = append(a.signers, next)
	}
	return createDirectory(filepath.Join(d.operator, rotationDir), state)
}

// checkSeparate refuses CAs with which a client's certificate would pass as a peer's.
func checkSeparate(ofClients, ofPeers []*signer) error {
	for _, c := range ofClients {
		for _, p := range ofPeers {
			if c.inChain(p.certificate()) || p.issued(c.certificate()) {
				return errors.New("the CA of the peers is that of the clients, or has signed it, so every client could bypass authentication as a peer; give only one of them")
			}
		}
	}
	return nil
}

// completeStep writes whatever the step that has begun still lacks.
func (d *Directory) completeStep(validity time.Duration) (err error) {
	for _, a := range d.authorities {
		if len(a.signers) < 2 {
			continue
		}
		old, next := a.signers[0], a.signers[1]
		if !slices.ContainsFunc(a.trusted, next.certificate().Equal) {
			a.trusted = append(a.trusted, next.certificate())
		}
		// The old CA's list stays for good, in case somebody trusts that CA again.
		if a.lists, err = next.revoke(a.lists); err != nil {
			return err
		}
		if d.Step == Retire {
			a.trusted = slices.DeleteFunc(a.trusted, old.inChain)
			if err := d.write(a.keyFile, next.encode()); err != nil {
				return err
			}
		}
		if err := d.publish(a); err != nil {
			return err
		}
	}
	switch d.Step {
	case Reissue:
		all, err := d.renewable()
		if err != nil {
			return err
		}
		return d.renew(slices.DeleteFunc(all, func(c Certificate) bool {
			return len(c.authority.signers) < 2 || c.authority.signers[1].issued(c.Certificate)
		}), true, validity)
	case Retire:
		ended := filepath.Join(d.operator, "."+rotationDir)
		return cmp.Or(os.RemoveAll(ended), rename(filepath.Join(d.operator, rotationDir), ended), os.RemoveAll(ended))
	}
	return nil
}

// Differences says in sentences where the servers of a status do not use the directory's files. Before the step Retire,
// it also names those who are connected with a certificate of an old CA.
func (d *Directory) Differences(servers []*adminpb.ServerTLS, before Step) (found []string, _ error) {
	all, err := d.Certificates()
	if err != nil {
		return nil, err
	}
	if len(servers) == 0 {
		return []string{"the server lists no TLS files; upgrade it"}, nil
	}
	for _, server := range servers {
		note := func(format string, args ...any) {
			found = append(found, cmp.Or(server.Server.GetName(), "a server")+": "+fmt.Sprintf(format, args...))
		}
		if why := server.Server.GetError(); why != "" {
			note("%s", why)
			continue
		}
		inUse := map[string]*adminpb.TLSFile{}
		for _, f := range server.Files {
			if inUse[f.Flag] = f; f.Rejected+f.Fault != "" {
				note("%s: %s", f.Path, cmp.Or(f.Rejected, f.Fault))
			}
		}
		if len(inUse) == 0 {
			note("uses no TLS")
		}
		for i, p := range ports {
			a := d.authorityOf(i)
			bundle, list := inUse[p.prefix+"trusted-ca-file"], inUse[p.name+"-crl-file"]
			if bundle != nil && !sameFingerprints(bundle, a.trusted, func(c *x509.Certificate) []byte { return c.Raw }) {
				note("%s differs from %s", bundle.Path, d.relative(a.bundleFile))
			}
			for _, c := range bundle.GetConnected() {
				if before == Retire && len(a.signers) > 1 && c.Ca == adminpb.Fingerprint(a.signers[0].certificate().Raw) {
					advice := "restart each with its new one"
					if p.name == "peer" {
						advice = "each reconnects by itself once it has its new one"
					}
					note("still has %s connections with the old certificate of %s; %s", p.name, strings.Join(c.Subjects, " and "), advice)
				}
			}
			revokes := slices.ContainsFunc(a.lists, func(l *x509.RevocationList) bool { return len(l.RevokedCertificateEntries) > 0 })
			if revokes && bundle != nil && list == nil {
				note("has no --%s-crl-file, so it accepts what %s revokes", p.name, d.relative(a.listFile))
			} else if revokes && list != nil && !sameFingerprints(list, a.lists, func(l *x509.RevocationList) []byte { return l.Raw }) {
				note("%s differs from %s", list.Path, d.relative(a.listFile))
			}
			for _, flag := range []string{"cert-file", "client-cert-file"} {
				f := inUse[p.prefix+flag]
				if f != nil && !slices.ContainsFunc(all, func(c Certificate) bool {
					return !c.IsCA && slices.Contains(f.Fingerprints, adminpb.Fingerprint(c.Raw))
				}) {
					note("%s is not a current certificate of this directory", f.Path)
				}
			}
		}
	}
	return found, nil
}

// sameFingerprints reports whether a server uses exactly some certificates or lists, in any order.
func sameFingerprints[T any](f *adminpb.TLSFile, wanted []T, der func(T) []byte) bool {
	var fingerprints []string
	for _, w := range wanted {
		fingerprints = append(fingerprints, adminpb.Fingerprint(der(w)))
	}
	set := func(s []string) []string { return slices.Compact(slices.Sorted(slices.Values(s))) }
	return slices.Equal(set(fingerprints), set(f.Fingerprints))
}
