package pki

import (
	"bytes"
	"crypto/x509"
	"errors"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/hawser-kv/hawser/internal/textfile"
)

// recordMargin is how long an expired certificate stays in the record, since the clock may be ahead.
const recordMargin = 90 * 24 * time.Hour

// record has, by the name of a file's entry, every certificate that the file has had, oldest first. It outlasts the files,
// because a certificate is valid wherever they are.
type record map[string][]*x509.Certificate

// entryOf returns the name of a file's entry in the record.
func (l layout) entryOf(path string) string {
	return strings.ReplaceAll(l.relative(path), string(filepath.Separator), ",")
}

// fileOf reverses entryOf.
func (l layout) fileOf(entry string) string {
	path := strings.ReplaceAll(entry, ",", string(filepath.Separator))
	if filepath.IsAbs(path) {
		return path
	}
	return filepath.Join(l.root, path)
}

// readRecord returns the stored record, with the certificates that the files have now. Those of another tool or of an
// earlier release are not stored yet.
func (l layout) readRecord() (record, error) {
	r := record{}
	dir := l.recordPath()
	entries, err := os.ReadDir(dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	for _, e := range entries {
		if e.Name()[0] == '.' {
			continue
		}
		stored, err := textfile.Certificates(filepath.Join(dir, e.Name()))
		if err != nil {
			return nil, err
		}
		r[e.Name()] = slices.DeleteFunc(stored, func(c *x509.Certificate) bool { return time.Since(c.NotAfter) > recordMargin })
	}
	paths, err := l.filesWhere(isCertificateFile)
	for _, path := range paths {
		current, _ := textfile.Certificates(path) // A command that needs this file reports its fault.
		if i := slices.IndexFunc(current, isEndEntity); i >= 0 {
			r.add(l.entryOf(path), current[i])
		}
	}
	return r, err
}

// add makes a certificate the newest of an entry.
func (r record) add(entry string, c *x509.Certificate) {
	r[entry] = append(slices.DeleteFunc(r[entry], c.Equal), c)
}

func (r record) has(c *x509.Certificate) bool {
	for _, history := range r {
		if slices.ContainsFunc(history, c.Equal) {
			return true
		}
	}
	return false
}

// recordChanges returns the changes that store the directory's record. They must be written before a new certificate is.
func (d *Directory) recordChanges() (changes []change) {
	for _, entry := range slices.Sorted(maps.Keys(d.record)) {
		if len(d.record[entry]) > 0 {
			changes = append(changes, change{filepath.Join(d.recordPath(), entry), textfile.EncodeCertificates(d.record[entry])})
		}
	}
	return changes
}

// holderOf returns the name under which a certificate was issued.
func holderOf(c *x509.Certificate) string {
	if c.Subject.CommonName != "" {
		return c.Subject.CommonName
	}
	return strings.Join(c.Subject.Organization, ",")
}

func sameKey(a, b *x509.Certificate) bool {
	return bytes.Equal(a.RawSubjectPublicKeyInfo, b.RawSubjectPublicKeyInfo)
}

// lineage returns a certificate, and those of its holder that some records show before it or before an alike one. It
// follows them from entry to entry, so a file may have been renamed or copied.
func lineage(c *x509.Certificate, records []record, alike func(a, b *x509.Certificate) bool) []*x509.Certificate {
	var histories [][]*x509.Certificate
	for _, r := range records {
		for _, history := range r {
			histories = append(histories, slices.DeleteFunc(slices.Clone(history), func(o *x509.Certificate) bool { return holderOf(o) != holderOf(c) }))
		}
	}
	found := []*x509.Certificate{c}
	for next := 0; next < len(found); next++ {
		for h, history := range histories {
			end := len(history)
			for end > 0 && !alike(history[end-1], found[next]) {
				end--
			}
			found = append(found, history[:end]...)
			histories[h] = history[end:]
		}
	}
	slices.SortFunc(found, func(a, b *x509.Certificate) int { return bytes.Compare(a.Raw, b.Raw) })
	return slices.CompactFunc(found, (*x509.Certificate).Equal)
}

func (l layout) recordPath() string { return filepath.Join(l.operator, recordDir) }
