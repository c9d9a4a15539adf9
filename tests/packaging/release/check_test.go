package release

import (
	"bufio"
	"context"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/hawser-kv/hawser/tests/support/child"
)

// standIns note each of their runs in bin/ran. While the FIFO bin/hold exists, slow holds it open and never ends.
const standIns = `
SIZE ?=
good: ; @echo good $(SIZE) >>bin/ran
bad: ; @echo bad >>bin/ran; echo the reason; test -e bin/fixed
slow: ; @echo slow >>bin/ran; if [ -p bin/hold ]; then (echo started; exec tail -f /dev/null) >bin/hold; fi
edit: ; @echo >>Makefile
pipes: ; @mkfifo bin/a bin/b
ping: ; @echo ping >bin/a
pong: ; @cat bin/a >>bin/ran; echo pong >bin/b
meek: ; @cat bin/b >>bin/ran
`

// checkout is a repository with the real Makefile and script, and the stand-in suites.
type checkout struct {
	t   *testing.T
	ctx context.Context
	dir string
	env []string
}

func newCheckout(t *testing.T, plan ...string) checkout {
	t.Parallel()
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	t.Cleanup(cancel)
	c := checkout{t, ctx, t.TempDir(), []string{"PATH=" + os.Getenv("PATH")}}
	c.write("Makefile", read(t, "../../../Makefile")+standIns)
	c.write(".ci/release-check", read(t, "../../../.ci/release-check"))
	c.write(".ci/goflags", read(t, "../../../.ci/goflags"))
	c.write(".ci/release-plan", strings.Join(plan, "\n")+"\n")
	c.write(".gitignore", "/bin/\n")
	c.git("init")
	c.commit()
	return c
}

func read(t *testing.T, path ...string) string {
	t.Helper()
	content, err := os.ReadFile(filepath.Join(path...))
	if err != nil {
		t.Fatal(err)
	}
	return string(content)
}

func (c checkout) write(name, content string) {
	path := filepath.Join(c.dir, name)
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		c.t.Fatal(err)
	}
	if err := os.WriteFile(path, []byte(content), 0o755); err != nil {
		c.t.Fatal(err)
	}
}

// command inherits no variables of an outer make or git.
func (c checkout) command(program string, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(c.ctx, program, args...)
	cmd.Dir, cmd.Env = c.dir, c.env
	return cmd
}

func (c checkout) git(args ...string) {
	if out, err := c.command("git", args...).CombinedOutput(); err != nil {
		c.t.Fatalf("git %v: %v\n%s", args, err, out)
	}
}

func (c checkout) commit() {
	c.git("add", ".")
	c.git("-c", "user.name=test", "-c", "user.email=", "commit", "--allow-empty", "-m", "test")
}

var tableRow = regexp.MustCompile(`(?m)^\| (\S+) +\| (pass|FAIL|not run) +\|.*\|.*\| (.*) \|$`)

// check runs the target, and compares its success, its table and the suites that it ran.
func (c checkout) check(wantSuccess bool, wantTable, wantRan string, args ...string) {
	c.t.Helper()
	c.write("bin/ran", "")
	out, err := c.command("make", append(args, "release-check")...).CombinedOutput()
	var rows []string
	for _, m := range tableRow.FindAllStringSubmatch(string(out), -1) {
		rows = append(rows, strings.TrimSpace(strings.Join(m[1:], " ")))
	}
	table, ran := strings.Join(rows, ", "), strings.Join(strings.Fields(read(c.t, c.dir, "bin/ran")), " ")
	if (err == nil) != wantSuccess || table != wantTable || ran != wantRan {
		c.t.Fatalf("%v: error %v, table %q, ran %q; want success %t, %q, %q\n%s", args, err, table, ran, wantSuccess, wantTable, wantRan, out)
	}
}

func TestEachSuiteRunsOncePerCommit(t *testing.T) {
	c := newCheckout(t, "# a comment", "shared good SIZE=3", "shared slow")
	c.check(true, "good pass SIZE=3, slow not run", "good 3", "RELEASE_SUITES=good")
	c.check(true, "good pass SIZE=3, slow pass", "slow")
	c.commit()
	c.check(true, "good not run, slow pass", "slow", "RELEASE_SUITES=slow")
	c.check(false, "good not run, slow pass, bad FAIL", "bad", "RELEASE_SUITES=bad")
}

func TestARunWithOtherSizesCountsApart(t *testing.T) {
	c := newCheckout(t, "shared good SIZE=3")
	c.check(true, "good pass SIZE=3 SIZE=1 MB", "good 1 MB", "SIZE=1 MB")
	c.check(true, "good pass SIZE=3", "good 3")
	c.env = append(c.env, "SIZE=2")
	c.check(true, "good pass SIZE=3 SIZE=2", "good 2")
}

// The suites ping, pong and meek wait for each other, so they end only if they run at once.
func TestLanes(t *testing.T) {
	c := newCheckout(t, "alone good", "shared ping", "shared pong", "idle meek", "first pipes")
	c.check(true, "good not run, ping not run, pong not run, meek not run, pipes pass", "", "RELEASE_SUITES=pipes")
	c.check(true, "good pass, ping pass, pong pass, meek pass, pipes pass", "ping pong good")
}

func TestFailureStaysInTheTable(t *testing.T) {
	c := newCheckout(t, "first bad", "shared good")
	c.check(false, "bad FAIL, good pass", "bad good")
	c.write("bin/fixed", "")
	c.check(false, "bad FAIL, good pass", "")
	c.check(true, "bad FAIL, bad pass, good pass", "bad", "RETRY=1")
	logs, _ := filepath.Glob(filepath.Join(c.dir, "bin/release-check/*/bad.*.log"))
	if len(logs) != 2 || !strings.Contains(read(t, logs[0]), "the reason") {
		t.Errorf("logs of the two attempts: %v", logs)
	}
}

func TestOptionsOfMakeCannotPassASuite(t *testing.T) {
	c := newCheckout(t, "idle bad")
	c.check(true, "", "", "--dry-run", "RELEASE_SUITES=bad")
	c.check(true, "bad FAIL", "bad", "--ignore-errors", "RELEASE_SUITES=bad")
}

func TestChangedCheckoutGetsNoResult(t *testing.T) {
	c := newCheckout(t, "first edit", "shared good")
	c.check(false, "edit not run, good not run", "", "RELEASE_SUITES=edit good")
	c.check(false, "", "", "RELEASE_SUITES=good")
}

func TestInterruptedRunStopsItsSuiteAndResumes(t *testing.T) {
	c := newCheckout(t, "first good", "shared slow")
	c.write("bin/ran", "")
	hold := filepath.Join(c.dir, "bin/hold")
	if err := syscall.Mkfifo(hold, 0o600); err != nil {
		t.Fatal(err)
	}
	// The output of cat ends when every process of the suite has ended.
	cat, first := c.command("cat", hold), c.command("make", "release-check", "RELEASE_SUITES=good slow")
	held, err := cat.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	for _, cmd := range []*exec.Cmd{cat, first} {
		if err := child.Start(cmd); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := bufio.NewReader(held).ReadString('\n'); err != nil {
		t.Fatalf("the suite did not start: %v", err)
	}
	if err := first.Process.Signal(syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	if first.Wait() == nil {
		t.Error("an interrupted run succeeded")
	}
	_, _ = io.Copy(io.Discard, held) // Wait reports the deadline
	if err := cat.Wait(); err != nil {
		t.Fatalf("the suite was left running: %v", err)
	}
	if err := os.Remove(hold); err != nil {
		t.Fatal(err)
	}
	c.check(true, "good pass, slow pass", "slow", "RELEASE_SUITES=good slow")
}

func TestManualNumbersTheLatestRelease(t *testing.T) {
	_, release, _ := strings.Cut(read(t, "../../../Makefile"), "\nRELEASE := ")
	release, _, _ = strings.Cut(release, "\n")
	var numbered []string
	for _, m := range regexp.MustCompile("(?m)^\\| \\d+\\.\\d+\\.\\d+ \\| `(\\w+)` \\|").FindAllStringSubmatch(read(t, "../../../CHANGELOG.md"), -1) {
		numbered = append(numbered, m[1])
	}
	if got := strings.Join(numbered, " "); release == "" || !strings.HasSuffix(got, " "+release) {
		t.Errorf("CHANGELOG.md numbers the commits %q, and the Makefile's RELEASE is %q", got, release)
	}
}
