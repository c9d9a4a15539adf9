package pki

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/hawser-kv/hawser/internal/risk"
	"github.com/hawser-kv/hawser/internal/textfile"
)

// sharersFile lists the directories from which this one has taken a CA, one path a line, relative to the operator's.
const sharersFile = "ca-sources.txt"

// CAFiles name an existing CA. The zero value asks for a new one.
type CAFiles struct{ Cert, Key string }

// CAs are the existing CAs that a directory is to take.
type CAs struct {
	// Files are those of the CA of clients, and of the CA of peers.
	Files [2]CAFiles
	// AllowShared accepts a CA that another cluster uses.
	AllowShared bool
}

// takeCA returns the CA that some files name, or a new one. It adds the directories of the files to the sharers, from
// which absorbCopies takes the CA's revocations, and returns the risks of sharing it.
func (d *Directory) takeCA(cas CAs, port int) (*signer, []risk.Risk, error) {
	f := cas.Files[port]
	if f == (CAFiles{}) {
		s, err := newSigner(ports[port])
		return s, nil, err
	}
	s, err := readSigner(f.Cert, f.Key, nil)
	if err != nil {
		return nil, nil, err
	}
	if top := s.chain[len(s.chain)-1]; !isRoot(top) {
		return nil, nil, fmt.Errorf("%s lacks the certificate of %q, which has signed %q; append the CAs up to the root, without which Python, Node and OpenSSL reject the servers",
			f.Cert, top.Issuer, top.Subject)
	}
	if err := s.checkDates(); err != nil {
		return nil, nil, err
	}
	isInUse := regexp.MustCompile(caNamePattern).MatchString(s.certificate().Subject.CommonName)
	hasList := false
	for _, file := range []string{f.Cert, f.Key} {
		if !isRegular(file) {
			continue // a pipe
		}
		around, err := locateAround(file)
		if err != nil {
			return nil, nil, err
		}
		found, err := around.hasListOf(s)
		if err != nil {
			return nil, nil, err
		}
		hasList = hasList || found
		isInUse = isInUse || around.isClusterOf(s)
		if !slices.Contains(d.sharerPaths, around.operator) {
			d.sharerPaths = append(d.sharerPaths, around.operator)
		}
	}
	if isInUse && !hasList {
		return nil, nil, fmt.Errorf("no revocation list of %q is beside %s, so what it has revoked would be accepted; copy its .crl file there", s.certificate().Subject, f.Key)
	}
	if !isInUse {
		d.note("%s gets the key of %q. Whoever has that directory can be root in every cluster that trusts this CA.", d.operator, s.certificate().Subject)
		return s, nil, nil
	}
	return s, []risk.Risk{risk.New(risk.AllowSharedCA, cas.AllowShared,
		"%q is the CA of another cluster, so whoever has this directory can read and write all keys of both. "+
			"That suits a standby of the same operators. For a tenant or another team, leave out --%sca", s.certificate().Subject, ports[port].prefix)}, nil
}

// isClusterOf reports whether a directory is one of `hawser init`, and its cluster trusts a CA.
func (l layout) isClusterOf(s *signer) bool {
	return exists(filepath.Join(l.operator, settingsFile)) && slices.ContainsFunc(ports[:], func(p port) bool {
		bundle, err := textfile.Certificates(l.newAuthority(p).bundleFile)
		return err != nil || hasKeyOf(bundle, s.certificate()) // A damaged bundle may have had it.
	})
}

// hasListOf reports whether a directory has a revocation list of a CA. It fails if it cannot read one that might be.
func (l layout) hasListOf(s *signer) (found bool, _ error) {
	paths, err := l.filesWhere(isListFile)
	for _, path := range paths {
		lists, err := textfile.RevocationLists(path)
		if err != nil {
			return false, err
		}
		for _, list := range lists {
			found = found || signedBy(list, s.certificate())
		}
	}
	return found, err
}

// sharers returns the directories from which this one has taken a CA, as far as they are still there.
func (d *Directory) sharers() (found []layout) {
	for _, path := range d.sharerPaths {
		l, err := locate(path)
		if err == nil && isReadable(l.operator) {
			found = append(found, l)
		}
	}
	return found
}

func isReadable(dir string) bool {
	_, err := os.ReadDir(dir)
	return err == nil
}

func (d *Directory) readSharers() error {
	path := filepath.Join(d.operator, sharersFile)
	if !exists(path) {
		return nil
	}
	text, err := textfile.Read(path, maxFileBytes)
	for line := range strings.FieldsFuncSeq(string(text), func(r rune) bool { return r == '\n' || r == '\r' }) {
		sharer := strings.TrimSpace(line)
		if !filepath.IsAbs(sharer) {
			sharer = filepath.Join(d.operator, sharer)
		}
		d.sharerPaths = append(d.sharerPaths, sharer)
	}
	return err
}

func (d *Directory) encodeSharers() (text []byte) {
	for _, path := range d.sharerPaths {
		relative, _ := filepath.Rel(d.operator, path) // Both are absolute.
		text = fmt.Appendln(text, relative)
	}
	return text
}
