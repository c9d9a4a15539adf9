package manual

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/hawser-kv/hawser/tests/compat"
	"github.com/hawser-kv/hawser/tests/etcdtools"
	"github.com/hawser-kv/hawser/tests/ports"
)

// hangLimit bounds one command, and the repetitions of one.
const hangLimit = 2 * time.Minute

var guideAddress = regexp.MustCompile(`10\.0\.\d+\.\d+(:\d+)?`)

// site stands in for the operator's shell and the machines of the guides. Their addresses become
// reserved loopback ports, and their directories and the bucket lie in dir.
type site struct {
	t         *testing.T
	dir       string
	addresses map[string]string
	running   map[string]*exec.Cmd
}

func newSite(t *testing.T) *site {
	s := &site{t, t.TempDir(), map[string]string{}, map[string]*exec.Cmd{}}
	for name, path := range map[string]string{
		"hawser": compat.ShippedBinary(t), "etcd": etcdtools.Server.Path(t), "etcdctl": etcdtools.Etcdctl.Path(t),
	} {
		check(t, os.Symlink(path, filepath.Join(s.dir, name)))
	}
	s.write("shell-state", "")
	t.Cleanup(func() {
		for name := range s.running {
			s.kill(name)
			if log, err := os.ReadFile(filepath.Join(s.dir, name+".log")); t.Failed() && err == nil {
				t.Logf("the log of %s ends with:\n%s", name, log[max(0, len(log)-1500):])
			}
		}
	})
	return s
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// localize replaces the addresses and locations in a text of the guides.
func (s *site) localize(text string) string {
	text = strings.NewReplacer("/etc/hawser", s.dir, "s3://bucket", s.dir+"/bucket").Replace(text)
	return guideAddress.ReplaceAllStringFunc(text, func(address string) string {
		if !strings.Contains(address, ":") {
			return "127.0.0.1"
		}
		if s.addresses[address] == "" {
			s.addresses[address] = ports.Loopback(s.t)
		}
		return s.addresses[address]
	})
}

func (s *site) write(name, text string) {
	check(s.t, os.WriteFile(filepath.Join(s.dir, name), []byte(s.localize(text)), 0o600))
}

func (s *site) command(ctx context.Context, script string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, "bash", "-e", "-o", "pipefail", "-c", s.localize(script))
	cmd.Dir = s.dir
	cmd.Env = []string{"PATH=" + s.dir + ":" + os.Getenv("PATH"), "ETCDCTL_DIAL_TIMEOUT=30s", "ETCDCTL_COMMAND_TIMEOUT=30s"}
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGKILL}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	return cmd
}

// try runs a script, whose output must match a pattern. Later scripts see its variables and functions.
func (s *site) try(script, pattern string) (match []string, err error) {
	ctx, cancel := context.WithTimeout(s.t.Context(), hangLimit)
	defer cancel()
	out, err := s.command(ctx, "set -a; . ./shell-state\n"+script+"\n{ export -p; declare -f; } > shell-state").CombinedOutput()
	if match = regexp.MustCompile("(?s)" + pattern).FindStringSubmatch(string(out)); err != nil || match == nil {
		return nil, fmt.Errorf("%s\nended with %v; want success and %q in:\n%s", script, err, pattern, out)
	}
	return match, nil
}

// run is try for a script that must succeed at once. It returns the pattern's last group.
func (s *site) run(script, pattern string) string {
	s.t.Helper()
	match, err := s.try(script, pattern)
	check(s.t, err)
	return match[len(match)-1]
}

// await is run for a script that is repeated until it succeeds.
func (s *site) await(script, pattern string) string {
	s.t.Helper()
	poll, end := time.Tick(200*time.Millisecond), time.Now().Add(hangLimit)
	for {
		if match, err := s.try(script, pattern); err == nil || (<-poll).After(end) {
			check(s.t, err)
			return match[len(match)-1]
		}
	}
}

// serve runs a server until kill or the end of the test.
func (s *site) serve(name, command string) {
	cmd := s.command(s.t.Context(), "exec "+command+" >> "+name+".log 2>&1")
	check(s.t, cmd.Start())
	s.running[name] = cmd
}

// start runs nodes from their configuration files, as the service does.
func (s *site) start(names ...string) {
	for _, name := range names {
		s.serve(name, "hawser --config-file "+name+".yaml")
	}
}

func (s *site) kill(names ...string) {
	for _, name := range names {
		_ = s.running[name].Process.Kill() // it may have exited
		_ = s.running[name].Wait()         // it reports the signal
		delete(s.running, name)
	}
}
