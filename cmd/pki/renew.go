package pki

import (
	"crypto"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/hawser-kv/hawser/internal/textfile"
)

// Renew replaces the named certificates, or without names all that the directory's CAs have issued and not revoked.
// It fails if one of them keeps its old end.
func (d *Directory) Renew(names []string, newKeys bool, validity time.Duration) error {
	all, err := d.Certificates()
	if err != nil {
		return err
	}
	found := renewable(all)
	if len(names) > 0 {
		found, err = d.find(all, names)
	}
	if err != nil {
		return err
	}
	if len(names) > 0 && slices.ContainsFunc(found, func(c Certificate) bool { return !c.Missing }) {
		found = slices.DeleteFunc(found, func(c Certificate) bool { return c.Missing })
	}
	var unclear []error
	for _, c := range found {
		if !isEndEntity(c.Certificate) {
			unclear = append(unclear, fmt.Errorf("%s says CA:TRUE and may be a CA's, so it was not renewed; move it away, and if a client uses it, run `hawser cert issue`", c.File))
		}
	}
	found = slices.DeleteFunc(found, func(c Certificate) bool { return !isEndEntity(c.Certificate) })
	if len(found) == 0 && len(unclear) == 0 {
		return fmt.Errorf("%s has no certificate that its CAs have issued and not revoked, so nothing was renewed", d.root)
	}
	for _, c := range found {
		if err := d.checkExtension(c, newKeys, validity); err != nil {
			return err
		}
	}
	for _, c := range all {
		if len(names) == 0 && c.Foreign() {
			d.note("%s is from another CA, and was not renewed.", c.File)
		}
		if len(names) == 0 && c.Missing && !c.Revoked {
			d.note("%s is gone, and was not renewed. If it is in use elsewhere, run `hawser cert renew FILE`.", c.File)
		}
	}
	if err := d.renew(all, found, newKeys, validity); err != nil {
		return err
	}
	return errors.Join(unclear...)
}

// renewable returns the certificates in files that the directory's CAs have issued and not revoked.
func renewable(all []Certificate) []Certificate {
	return slices.DeleteFunc(slices.Clone(all), func(c Certificate) bool { return c.authority == nil || c.Revoked || c.Missing })
}

// checkExtension refuses a renewal that the end of a CA would leave without effect, or expiring.
func (d *Directory) checkExtension(c Certificate, newKey bool, validity time.Duration) error {
	s, err := d.signerOf(c.authority)
	if err != nil {
		return err
	}
	ca := s.firstToEnd()
	left := time.Until(ca.NotAfter)
	hasEffect := newKey || ca.NotAfter.Sub(c.NotAfter) > time.Minute
	if left >= validity || left >= ExpiryNotice && hasEffect {
		return nil
	}
	return fmt.Errorf("%s cannot be renewed beyond %s, when the CA %q expires; replace the CA with `hawser cert rotate`, or give a shorter --validity",
		c.File, ca.NotAfter.Format(time.DateOnly), ca.Subject)
}

// keyFilesOf returns the files that hold a certificate's key: the one beside it, its own, both or none. The first stands
// for the key, which several certificates may share.
func keyFilesOf(c Certificate) (paths []string, _ error) {
	blocks, err := textfile.Blocks(c.path)
	if err != nil {
		return nil, err
	}
	hasOwn := slices.ContainsFunc(blocks, isKeyBlock)
	beside := keyFileOf(strings.TrimSuffix(c.path, filepath.Ext(c.path)))
	if beside != "" && (!hasOwn || checkKey(c.path, beside) == nil || checkKey(c.path, c.path) != nil) {
		paths = append(paths, resolve(beside))
	}
	if hasOwn {
		paths = append(paths, resolve(c.path))
	}
	return slices.Compact(paths), nil
}

func checkKey(certFile, keyFile string) error {
	_, err := textfile.KeyPair(certFile, keyFile)
	return err
}

// renewal is the replacement of one file's certificate.
type renewal struct {
	Certificate
	keyFiles []string
}

// planRenewals returns one renewal for each file, however many links lead to it. With new keys, it adds the certificates
// that share the file of a key with a chosen one.
func planRenewals(all, chosen []Certificate, newKeys bool) (planned []renewal, _ error) {
	isPlanned, isReplaced := map[string]bool{}, map[string]bool{}
	for i, c := range slices.Concat(chosen, all) {
		if c.Missing && i < len(chosen) {
			return nil, fmt.Errorf("%s is gone, so it cannot be renewed; issue a new certificate", c.File)
		}
		if c.Missing || isPlanned[resolve(c.path)] {
			continue
		}
		keyFiles, err := keyFilesOf(c)
		if err != nil {
			return nil, err
		}
		sharesKey := slices.ContainsFunc(keyFiles, func(path string) bool { return isReplaced[path] })
		if i >= len(chosen) && !sharesKey {
			continue
		}
		if i >= len(chosen) && (c.authority == nil || c.Revoked || !isEndEntity(c.Certificate)) {
			return nil, fmt.Errorf("%s needs the key in %s too, and cannot be renewed; move it away", c.File, keyFiles[0])
		}
		planned = append(planned, renewal{c, keyFiles})
		isPlanned[resolve(c.path)] = true
		for _, path := range keyFiles {
			isReplaced[path] = newKeys
		}
	}
	return planned, nil
}

// renew signs the chosen certificates before it writes the first. Keys come before certificates, so that a repetition after
// a crash replaces both. It then checks that each file matches its key.
func (d *Directory) renew(all, chosen []Certificate, newKeys bool, validity time.Duration) error {
	planned, err := planRenewals(all, chosen, newKeys)
	if err != nil {
		return err
	}
	keys := map[string]crypto.Signer{} // the new ones, by their file
	var ofKeys, ofCertificates []change
	for _, r := range planned {
		key, err := d.nextKey(r, newKeys, keys)
		if err != nil {
			return err
		}
		public := r.PublicKey
		if key != nil {
			public = key.Public()
		}
		chain, err := d.signAgain(r.Certificate, public, validity)
		if err != nil {
			return err
		}
		d.record.add(d.entryOf(r.path), r.Certificate.Certificate)
		d.record.add(d.entryOf(r.path), chain[0])
		content, err := replaceBlocks(r.path, chain, key)
		if err != nil {
			return err
		}
		ofCertificates = append(ofCertificates, change{r.path, content})
		for _, path := range r.keyFiles {
			if path == resolve(r.path) || slices.ContainsFunc(ofKeys, func(c change) bool { return c.path == path }) {
				continue
			}
			content, err := replaceBlocks(path, chain, key)
			if err != nil {
				return err
			}
			if content != nil {
				ofKeys = append(ofKeys, change{path, content})
			}
		}
	}
	if err := d.write(slices.Concat(d.recordChanges(), d.completedBundles(), ofKeys, ofCertificates)...); err != nil {
		return err
	}
	for _, r := range planned {
		for _, path := range r.keyFiles {
			if keys[path] == nil {
				continue // nextKey has checked it.
			}
			if err := checkKey(r.path, path); err != nil {
				return err
			}
		}
	}
	return nil
}

// nextKey returns the new key of a renewal, or nil if it keeps its key. made has the new keys so far, by their file.
func (d *Directory) nextKey(r renewal, replace bool, made map[string]crypto.Signer) (key crypto.Signer, err error) {
	switch {
	case r.Revoked && (!replace || len(r.keyFiles) == 0):
		return nil, fmt.Errorf("%s is revoked, so its key may have leaked; give --new-key, with the old key beside the file", r.File)
	case len(r.keyFiles) == 0 && replace && d.Step != Reissue:
		return nil, fmt.Errorf("the key of %s is not beside it, so it cannot be replaced", r.File)
	case len(r.keyFiles) == 0:
		return nil, nil
	case !replace:
		for _, path := range r.keyFiles {
			if err := checkKey(r.path, path); err != nil {
				return nil, fmt.Errorf("%w; --new-key replaces the key too", err)
			}
		}
		return nil, nil
	}
	key = made[r.keyFiles[0]]
	if key == nil {
		key, err = newKey(r.PublicKey)
	}
	for _, path := range r.keyFiles {
		made[path] = key
	}
	return key, err
}

// signAgain returns the chain of a certificate with another's names. It leaves out a loopback name that the CA forbids,
// unless the certificate is only for those.
func (d *Directory) signAgain(c Certificate, key crypto.PublicKey, validity time.Duration) ([]*x509.Certificate, error) {
	s, err := d.signerOf(c.authority)
	if err != nil {
		return nil, err
	}
	like := c.Certificate
	hosts := Hosts(like)
	permitted := slices.DeleteFunc(slices.Clone(hosts), func(host string) bool { return slices.Contains(loopbackHosts, host) && !s.permits(host) })
	if len(permitted) > 0 && len(permitted) < len(hosts) {
		like = withHosts(*like, permitted...)
		d.note("%s is now only for %s, because the CA's name constraints forbid its loopback names.", c.File, strings.Join(permitted, ", "))
	}
	return d.sign(c.authority, like, key, validity)
}

func isKeyBlock(b *pem.Block) bool { return strings.HasSuffix(b.Type, "PRIVATE KEY") }

// replaceBlocks returns a PEM file with a chain in the place of its certificates, and with a key, unless that is nil, in the
// place of its key. Some programs want both in one file. It returns nil if there is nothing to replace.
func replaceBlocks(path string, chain []*x509.Certificate, key crypto.Signer) ([]byte, error) {
	blocks, err := textfile.Blocks(path)
	if err != nil && key != nil && !isCertificateFile(path) {
		return encodeKey(key), nil // A damaged key is replaced like any other.
	}
	if err != nil {
		return nil, err
	}
	var content []byte
	var hasChain, hasKey bool
	for _, b := range blocks {
		switch {
		case strings.HasSuffix(b.Type, "CERTIFICATE"):
			if !hasChain {
				content = append(content, textfile.EncodeCertificates(chain)...)
			}
			hasChain = true
		case key != nil && (isKeyBlock(b) || b.Type == "EC PARAMETERS"):
			if !hasKey {
				content = append(content, encodeKey(key)...)
			}
			hasKey = true
		default:
			content = append(content, pem.EncodeToMemory(b)...)
		}
	}
	if !hasChain && !hasKey {
		return nil, nil
	}
	return content, nil
}
