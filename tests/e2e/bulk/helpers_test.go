package bulk

import (
	"bufio"
	"bytes"
	"crypto/sha256"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/hawser-kv/hawser/tests/compat"
	"github.com/hawser-kv/hawser/tests/support/child"
	"github.com/hawser-kv/hawser/tests/support/processes"
)

func TestMain(m *testing.M) {
	defer compat.RemoveHawserBinary()
	m.Run()
}

// must returns a function that fails the test on err: must(f())(t).
func must[T any](v T, err error) func(testing.TB) T {
	return func(t testing.TB) T {
		t.Helper()
		check(t, err)
		return v
	}
}

func check(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func startCluster(t *testing.T, members int, flags ...string) *processes.Cluster {
	return processes.Run(t, processes.Options{Binary: compat.ShippedBinary(t), Dir: t.TempDir(), Members: members, Flags: flags})
}

func endpointsOf(members ...*processes.Member) string {
	var urls []string
	for _, m := range members {
		urls = append(urls, m.ClientURL())
	}
	return strings.Join(urls, ",")
}

// command is a run of hawser.
type command struct {
	*exec.Cmd
	stderr bytes.Buffer
}

// hawser returns a command that has not started. Its timeouts allow for a busy machine.
func hawser(t *testing.T, endpoints string, args ...string) *command {
	c := &command{Cmd: exec.CommandContext(t.Context(), compat.ShippedBinary(t), append(args, "--endpoints", endpoints, "--dial-timeout", "20s", "--command-timeout", "1m")...)}
	c.Stderr, c.Env = &c.stderr, append(child.Environ(), "TMPDIR="+t.TempDir())
	return c
}

// wait returns when the command has ended with an exit code.
func (c *command) wait(t *testing.T, code int) {
	t.Helper()
	if err := c.Wait(); c.ProcessState.ExitCode() != code {
		t.Fatalf("%v: %v, want exit code %d:\n%s", c.Args, err, code, &c.stderr)
	}
}

// run returns the output of a command that ends with an exit code.
func (c *command) run(t *testing.T, code int) string {
	t.Helper()
	var stdout strings.Builder
	c.Stdout = &stdout
	check(t, child.Start(c.Cmd))
	c.wait(t, code)
	return stdout.String()
}

func keyOf(i int) string { return fmt.Sprintf("/data/%010d", i) }

// writeRecords writes the lines of n records, the ith of which has the number order(i).
func writeRecords(to io.Writer, n int, order func(i int) int) error {
	lines := bufio.NewWriter(to)
	for i := range n {
		number := order(i)
		fmt.Fprintf(lines, `{"key":"%s","value":"%0100x"}`+"\n", keyOf(number), uint64(number)*0x9e3779b97f4a7c15)
	}
	return lines.Flush()
}

func ascending(i int) int { return i }

func fileOf(t *testing.T, n int, order func(i int) int) string {
	file := must(os.Create(filepath.Join(t.TempDir(), "records.jsonl")))(t)
	defer file.Close()
	check(t, writeRecords(file, n, order))
	return file.Name()
}

// wantExport runs an export, which must print n records. It calls meanwhile, unless that is nil, while the export is
// stopped by a full pipe.
func wantExport(t *testing.T, export *command, n int, meanwhile func()) {
	t.Helper()
	got, want := sha256.New(), sha256.New()
	stdout := must(export.StdoutPipe())(t)
	check(t, child.Start(export.Cmd))
	if _, err := io.CopyN(got, stdout, 1); err == nil && meanwhile != nil {
		meanwhile()
	}
	size := must(io.Copy(got, stdout))(t)
	export.wait(t, 0)
	if check(t, writeRecords(want, n, ascending)); !bytes.Equal(got.Sum(nil), want.Sum(nil)) {
		t.Fatalf("the export of %d bytes differs from the %d records:\n%s", size+1, n, &export.stderr)
	}
}
