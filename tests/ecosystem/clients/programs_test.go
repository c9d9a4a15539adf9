//go:build linux

package clients

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/hawser-kv/hawser/tests/support/child"
	"github.com/hawser-kv/hawser/tests/support/processes"
)

const memoryLimit = 256 << 20

var memoryFlag = fmt.Sprint("--memory-limit-bytes=", memoryLimit)

// binary returns the program that a variable names, or skips the test.
func binary(t *testing.T, variable string) string {
	t.Helper()
	path := os.Getenv(variable)
	if path == "" || testing.Short() {
		t.Skipf("it needs %s: run `make seaweedfs coredns vault python-clients reverse-proxies limits test-long`", variable)
	}
	return path
}

// startHawser starts a cluster with the lowest memory limit.
func startHawser(t *testing.T, members int) *processes.Cluster {
	return processes.Run(t, processes.Options{
		Binary: binary(t, "HAWSER_BINARY"), Dir: t.TempDir(), Members: members, Flags: []string{memoryFlag, "--accept-proxies"},
	})
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func portOf(address string) string { return strings.TrimPrefix(address, "127.0.0.1:") }

// start runs a program until the test ends, in a directory that has only its configuration file.
func start(t *testing.T, program, configName, config string, args ...string) {
	dir := t.TempDir()
	check(t, os.WriteFile(filepath.Join(dir, configName), []byte(config), 0o600))
	var output strings.Builder
	cmd := exec.CommandContext(t.Context(), program, args...)
	cmd.Dir = dir
	cmd.Env = []string{"HOME=" + dir, "TMPDIR=" + dir, "AWS_EC2_METADATA_DISABLED=true"}
	cmd.Stdout = &output
	cmd.Stderr = &output
	check(t, child.Start(cmd))
	t.Cleanup(func() {
		if err := cmd.Wait(); t.Failed() {
			t.Logf("%s: %v\n%s", program, err, output.String()[max(output.Len()-4000, 0):])
		}
	})
}

// eventually repeats try until it succeeds.
func eventually(t *testing.T, try func() error) {
	t.Helper()
	limit := time.Now().Add(2 * time.Minute)
	for range time.Tick(200 * time.Millisecond) {
		if err := try(); err == nil || time.Now().After(limit) {
			check(t, err)
			return
		}
	}
}
