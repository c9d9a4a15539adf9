package guest

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/hawser-kv/hawser/tests/support/etcdtools"
	"github.com/hawser-kv/hawser/tests/support/runbook"
)

// stage is an operator on a new machine, as root. The artifacts are in ./dist and ./packaging, as in a checkout.
type stage struct {
	*machine
	shell  runbook.Shell
	manual runbook.Blocks
	began  time.Time
}

func newStage(t *testing.T) *stage {
	t.Parallel()
	s := &stage{machine: newMachine(t), manual: runbook.Read(t, "*", "reference/install"), began: time.Now()}
	s.shell = runbook.Shell{T: t, Exec: s.exec, Limit: hangLimit, Pause: time.Second}
	s.share(os.Getenv("HAWSER_DIST"), "dist")
	s.share("../../../packaging", "packaging")
	s.resume()
	t.Cleanup(s.logJournalOfFailure)
	// The saved machine's clock has stood still.
	s.run(fmt.Sprintf("ln -s /host/{dist,packaging} .; date -s @%d", time.Now().Unix()), "")
	return s
}

func (s *stage) logJournalOfFailure() {
	if !s.t.Failed() {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	out, err := s.exec(ctx, "{ journalctl -b -n 60 -o cat; tail -n 25 /var/log/pods/*/*/*.log; } 2>&1 | cut -c-500 || true")
	s.t.Logf("the journal and the pods' logs end with (error: %v):\n%s", err, out)
}

func (s *stage) run(script, pattern string) string {
	s.t.Helper()
	defer s.progress(script)
	return s.shell.Run(script, pattern)
}

// await repeats a script until it succeeds. It pauses on the guest's clock, or on a busy host the guest would do little else.
func (s *stage) await(script, pattern string) string {
	s.t.Helper()
	defer s.progress(script)
	return s.shell.Await("sleep 2\n"+script, pattern)
}

func (s *stage) progress(script string) {
	first, _, _ := strings.Cut(strings.TrimSpace(script), "\n")
	fmt.Fprintf(s.t.Output(), "%4.0f s  %.100s\n", time.Since(s.began).Seconds(), first)
}

// block returns the first unused block of a page of the manual that contains a text.
func (s *stage) block(page, text string) string {
	s.t.Helper()
	return s.manual.Take(s.t, page, text)
}

// without returns a block without its lines that begin with a text.
func without(block, beginning string) string {
	var kept strings.Builder
	for line := range strings.Lines(block) {
		if !strings.HasPrefix(line, beginning) {
			kept.WriteString(line)
		}
	}
	return kept.String()
}

// share copies a file or directory of the host to a name below /host.
func (s *stage) share(path, name string) {
	onHost(s.t, "cp", "-RL", path, filepath.Join(s.shared, name))
}

// write creates a file below /host.
func (s *stage) write(name, text string) {
	check(s.t, os.WriteFile(filepath.Join(s.shared, name), []byte(text), 0o644))
}

// installTool puts one of etcd's commands on the guest's PATH.
func (s *stage) installTool(tool etcdtools.Tool) {
	path := tool.Path(s.t)
	onHost(s.t, "install", "-s", path, s.shared)
	s.run("cp /host/"+filepath.Base(path)+" /usr/local/bin", "")
}

// installPackage follows the production guide, and answers apt's question. The host has done the build.
func (s *stage) installPackage() {
	s.t.Helper()
	s.run(`echo 'APT::Get::Assume-Yes "true";' >/etc/apt/apt.conf.d/yes`, "")
	s.run(without(s.block("production", "apt install"), "make dist"), "Setting up hawser")
}

// unitState prints the service's state on one line.
const unitState = "echo $(systemctl show hawser -p ActiveState,MainPID,NRestarts | sort)"
