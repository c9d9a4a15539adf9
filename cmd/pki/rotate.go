package pki

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/hawser-kv/hawser/internal/risk"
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
	// Only, unless empty, is the port whose CA is replaced. CAs are the new ones. Both apply to Trust.
	Only string
	CAs  CAs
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
	case step == d.Step && (r.CAs.Files != [2]CAFiles{} || r.Only != ""):
		return errors.New("the rotation has begun, and its CAs are chosen; repeat the step without naming any")
	}
	if err := d.completeStep(r.Validity); err != nil || step == d.Step {
		return err
	}
	var err error
	if step == Trust {
		err = d.beginRotation(r)
	} else if err = r.Arrived(); err == nil {
		_, err = writeFiles(change{path: d.stepFile(step)})
	}
	if err != nil {
		return err
	}
	d.Step = step
	return d.completeStep(r.Validity)
}

// beginRotation chooses the new CAs, and stores them with the old ones.
func (d *Directory) beginRotation(r Rotation) error {
	state, successors := files{Trust.String(): nil}, map[*authority]*signer{}
	var risks []risk.Risk
	var cas [2][]*signer // the old and the new one of each port
	for i, p := range ports {
		if i == len(d.authorities) || r.Only != "" && r.Only != p.name {
			if r.CAs.Files[i] != (CAFiles{}) || r.Only == p.name {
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
		next, ofSharing, err := d.takeCA(r.CAs, i)
		risks = append(risks, ofSharing...)
		if err != nil {
			return err
		} else if next.inChain(old.certificate()) || old.inChain(next.certificate()) {
			return fmt.Errorf("the new CA of %ss has the key of the old one, or one has signed the other; give another CA", p.name)
		}
		if d.isFlat() && len(next.chain) > 1 {
			d.note("%s gets no root, because servers would trust all that the root has signed. Give clients a copy with the root appended.", a.bundleFile)
		}
		oldFile, nextFile := a.rotationFiles()
		state[oldFile], state[nextFile], successors[a], cas[i] = old.encode(), next.encode(), next, []*signer{old, next}
	}
	if err := checkSeparate(cas[client], cas[peer]); err != nil {
		return err
	}
	if err := risk.Check(risks...); err != nil {
		return err
	}
	if err := r.Arrived(); err != nil {
		return err
	}
	for a, next := range successors {
		a.signers = append(a.signers, next)
	}
	d.absorbCopies()
	if len(d.sharerPaths) > 0 {
		if err := d.write(change{filepath.Join(d.operator, sharersFile), d.encodeSharers()}); err != nil {
			return err
		}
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
func (d *Directory) completeStep(validity time.Duration) error {
	for _, a := range d.authorities {
		if len(a.signers) < 2 {
			continue
		}
		old, next := a.signers[0], a.signers[1]
		if !hasKeyOf(a.trusted, next.certificate()) {
			a.trusted = append(a.trusted, next.certificate())
		}
		// The old CA's list stays for good, in case somebody trusts that CA again.
		if d.Step == Retire {
			a.trusted = slices.DeleteFunc(a.trusted, old.inChain)
			if err := d.write(change{a.keyFile, next.encode()}); err != nil {
				return err
			}
		}
		if err := d.publish(a); err != nil {
			return err
		}
	}
	switch d.Step {
	case Reissue:
		all, err := d.Certificates()
		if err != nil {
			return err
		}
		return d.renew(all, slices.DeleteFunc(renewable(all), func(c Certificate) bool {
			if !isEndEntity(c.Certificate) {
				d.note("%s says CA:TRUE and may be a CA's, so it was not replaced.", c.File)
				return true
			}
			return len(c.authority.signers) < 2 || c.authority.signers[1].issued(c.Certificate)
		}), true, validity)
	case Retire:
		ended := filepath.Join(d.operator, "."+rotationDir)
		return cmp.Or(os.RemoveAll(ended), rename(filepath.Join(d.operator, rotationDir), ended), os.RemoveAll(ended))
	}
	return nil
}
