// Package certificates tests `hawser init` and `hawser cert` with the binary, from the files that they write to the servers
// that use them.
package certificates

import (
	"context"
	"crypto/x509"
	"encoding/json"
	"errors"
	"io/fs"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/hawser-kv/hawser/internal/textfile"
	"github.com/hawser-kv/hawser/tests/compat"
	"github.com/hawser-kv/hawser/tests/support/child"
)

func TestMain(m *testing.M) {
	defer compat.RemoveHawserBinary()
	m.Run()
}

// hangLimit only ends a command that hangs.
const hangLimit = 2 * time.Minute

// shareCA are the flags with which a standby takes the client CA of the directory "p".
const shareCA = " --ca p/operator/ca.crt --ca-key p/operator/ca.key --allow-shared-ca"

// site is an operator's working directory. All paths are relative to it.
type site struct {
	t           *testing.T
	binary, dir string
	env         []string
}

func newSite(t *testing.T) *site {
	return &site{t: t, binary: compat.HawserBinary(t), dir: t.TempDir(), env: child.Environ()}
}

func (s *site) check(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

func (s *site) path(name string) string { return filepath.Join(s.dir, name) }

func (s *site) command(ctx context.Context, line string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, s.binary, strings.Fields(line)...)
	cmd.Dir = s.dir
	cmd.Env = s.env
	return cmd
}

// try runs the binary, and returns its output and exit code.
func (s *site) try(line string) (string, int) {
	s.t.Helper()
	ctx, cancel := context.WithTimeout(s.t.Context(), hangLimit)
	defer cancel()
	cmd := s.command(ctx, line)
	out, err := cmd.CombinedOutput()
	if !errors.As(err, new(*exec.ExitError)) {
		s.check(err)
	}
	return string(out), cmd.ProcessState.ExitCode()
}

// run runs command lines that must succeed, and returns the output of the last.
func (s *site) run(lines ...string) (out string) {
	s.t.Helper()
	for _, line := range lines {
		var code int
		out, code = s.try(line)
		if code != 0 {
			s.t.Fatalf("%s: exit code %d: %s", line, code, out)
		}
	}
	return out
}

// refuses runs a command line that must fail, name a cause, and change no file.
func (s *site) refuses(line, cause string) {
	s.t.Helper()
	before := s.files(".")
	out, code := s.try(line)
	if code == 0 || !strings.Contains(out, cause) {
		s.t.Errorf("%s: exit code %d, want %q in: %s", line, code, cause, out)
	}
	if !maps.Equal(before, s.files(".")) {
		s.t.Errorf("%s has changed files", line)
	}
}

func (s *site) files(dir string) map[string]string {
	files := map[string]string{}
	s.check(fs.WalkDir(os.DirFS(s.dir), dir, func(path string, e fs.DirEntry, err error) error {
		if err == nil && !e.IsDir() {
			files[path] = s.read(path)
		}
		return err
	}))
	return files
}

func (s *site) read(name string) string {
	s.t.Helper()
	text, err := os.ReadFile(s.path(name))
	s.check(err)
	return string(text)
}

func (s *site) write(name, text string) {
	s.t.Helper()
	s.check(os.MkdirAll(filepath.Dir(s.path(name)), 0o700))
	s.check(os.WriteFile(s.path(name), []byte(text), 0o600))
}

// join writes the contents of some files to another.
func (s *site) join(name string, parts ...string) {
	s.t.Helper()
	var text string
	for _, part := range parts {
		text += s.read(part)
	}
	s.write(name, text)
}

// restore makes a directory hold exactly what files has returned for it.
func (s *site) restore(dir string, files map[string]string) {
	s.check(os.RemoveAll(s.path(dir)))
	for name, text := range files {
		s.write(name, text)
	}
}

func (s *site) certificates(name string) []*x509.Certificate {
	s.t.Helper()
	all, err := textfile.Certificates(s.path(name))
	s.check(err)
	return all
}

func (s *site) leaf(name string) *x509.Certificate {
	s.t.Helper()
	return s.certificates(name)[0]
}

// wantRevoked checks which of some certificates a file of lists revokes.
func (s *site) wantRevoked(listFile string, want bool, certificates ...*x509.Certificate) {
	s.t.Helper()
	lists, err := textfile.RevocationLists(s.path(listFile))
	s.check(err)
	for i, c := range certificates {
		listed := false
		for _, list := range lists {
			for _, e := range list.RevokedCertificateEntries {
				listed = listed || e.SerialNumber.Cmp(c.SerialNumber) == 0
			}
		}
		if listed != want {
			s.t.Errorf("%s: certificate %d, of %s, is revoked: %t", listFile, i, c.Subject, listed)
		}
	}
}

// status returns what `cert list` says of a file.
func (s *site) status(dir, file string) string {
	s.t.Helper()
	var listed []struct{ File, Status string }
	s.check(json.Unmarshal([]byte(s.run("cert list -o json --dir "+dir)), &listed))
	for _, c := range listed {
		if c.File == file {
			return c.Status
		}
	}
	return ""
}
