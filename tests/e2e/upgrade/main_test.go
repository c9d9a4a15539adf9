package upgrade

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"github.com/hawser-kv/hawser/tests/compat"
)

const (
	// patience bounds what must happen, on however slow a machine.
	patience       = 2 * time.Minute
	reconnectDelay = 50 * time.Millisecond
)

func TestMain(m *testing.M) {
	code := m.Run()
	compat.RemoveHawserBinary()
	os.Exit(code)
}

// releasedBinary returns the server of a released commit, or skips the test if `make upgrade`
// has not built it.
func releasedBinary(t *testing.T, commit string) string {
	dir := os.Getenv("HAWSER_RELEASES")
	if dir == "" {
		t.Skip("needs earlier releases: run make upgrade")
	}
	return filepath.Join(dir, commit, "hawser")
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// must returns a function that takes the results of a call and fails the test on an error.
func must(t *testing.T) func(any, error) {
	return func(_ any, err error) {
		t.Helper()
		check(t, err)
	}
}

// hawser runs a command of this release as root, and returns its output and exit code.
func hawser(t *testing.T, endpoint string, args ...string) (string, int) {
	t.Helper()
	return command(t, compat.HawserBinary(t), append(args, asRoot(endpoint)...)...)
}

func asRoot(endpoint string) []string {
	return []string{"--endpoints", endpoint, "--user", "root:" + rootPassword, "--dial-timeout", "1m", "--command-timeout", "1m"}
}

// command runs a binary, and returns its output and exit code.
func command(t *testing.T, binary string, args ...string) (string, int) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	cmd := exec.CommandContext(ctx, binary, args...)
	out, err := cmd.CombinedOutput()
	if cmd.ProcessState == nil {
		t.Fatal(err)
	}
	return string(out), cmd.ProcessState.ExitCode()
}
