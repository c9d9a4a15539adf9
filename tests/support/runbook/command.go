package runbook

import (
	"context"
	"os/exec"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"github.com/hawser-kv/hawser/tests/support/child"
)

// Address matches the addresses in the manual, which a test replaces by its own.
var Address = regexp.MustCompile(`(?:[0-9.]{7,}|localhost):[0-9]+`)

// Command prepares a script for package child. The end of ctx kills all its processes. If the test is killed, the
// script gets SIGTERM, so that its traps can stop what it has started.
func Command(ctx context.Context, dir, script string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, "bash", "-e", "-o", "pipefail", "-c", script)
	cmd.Dir = dir
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGTERM}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	return cmd
}

// Output runs a Command that must succeed, and returns its standard output.
func Output(t testing.TB, cmd *exec.Cmd) string {
	t.Helper()
	var stdout, stderr strings.Builder
	cmd.Stdout, cmd.Stderr = &stdout, &stderr
	if err := child.Run(cmd); err != nil {
		t.Fatalf("%s\nended with %v:\n%s\n%s", cmd, err, &stdout, stderr.String()[max(0, stderr.Len()-4000):])
	}
	return stdout.String()
}
