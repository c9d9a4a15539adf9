package helm

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/hawser-kv/hawser/tests/support/child"
)

const (
	// enabledVariable says that Helm and Kubernetes' servers are in PATH.
	enabledVariable = "HAWSER_HELM_TEST"
	// The test binary runs itself under these names.
	sandboxName   = "sandbox"
	containerName = "container"

	hangLimit    = 3 * time.Minute
	pollInterval = 250 * time.Millisecond
)

func TestMain(m *testing.M) {
	var err error
	switch {
	case os.Args[0] == containerName:
		err = enterContainer()
	case os.Args[0] == sandboxName:
		if err = prepareSandbox(); err == nil {
			os.Exit(m.Run())
		}
	case os.Getenv(enabledVariable) != "":
		err = runInSandbox()
	default:
		os.Exit(m.Run())
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func requireTools(t *testing.T) {
	if os.Args[0] != sandboxName {
		t.Skip("needs Helm and Kubernetes' servers; run `make helm`")
	}
}

// runInSandbox runs the tests as the first process of new user, PID, mount and network namespaces.
func runInSandbox() error {
	cmd := self(sandboxName, os.Args[1:]...)
	cmd.Stdout, cmd.Stderr = os.Stdout, os.Stderr
	cmd.Env = []string{"PATH=" + os.Getenv("PATH") + ":/usr/sbin:/sbin", "HAWSER_BINARY=" + os.Getenv("HAWSER_BINARY"), "TMPDIR=" + os.TempDir()}
	cmd.SysProcAttr = &syscall.SysProcAttr{
		Cloneflags:  syscall.CLONE_NEWUSER | syscall.CLONE_NEWPID | syscall.CLONE_NEWNS | syscall.CLONE_NEWNET,
		UidMappings: []syscall.SysProcIDMap{{HostID: os.Getuid(), Size: 1}},
		GidMappings: []syscall.SysProcIDMap{{HostID: os.Getgid(), Size: 1}},
	}
	if err := child.Start(cmd); err != nil {
		return fmt.Errorf("these tests need user namespaces: %w", err)
	}
	return cmd.Wait()
}

func self(name string, args ...string) *exec.Cmd {
	return &exec.Cmd{Path: "/proc/self/exe", Args: append([]string{name}, args...)}
}

func prepareSandbox() error {
	return errors.Join(
		syscall.Mount("", "/", "", syscall.MS_REC|syscall.MS_PRIVATE, ""),
		syscall.Mount("proc", "/proc", "proc", syscall.MS_NOSUID|syscall.MS_NODEV|syscall.MS_NOEXEC, ""),
		ip("link set lo up", "link add name pods type bridge", "address add "+gateway+"/16 dev pods",
			"link set pods address 02:00:00:00:00:01 up", "route add local "+serviceRange+" dev lo"))
}

// ip runs commands of iproute2 in the network namespace of the calling thread.
func ip(commands ...string) error {
	cmd := exec.Command("ip", "-batch", "-")
	cmd.Stdin = strings.NewReader(strings.Join(commands, "\n") + "\n")
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("ip %q: %w: %s", commands, err, bytes.TrimSpace(out))
	}
	return nil
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func must[T any](v T, err error) func(*testing.T) T {
	return func(t *testing.T) T {
		t.Helper()
		check(t, err)
		return v
	}
}

// await repeats try until it succeeds.
func await(t *testing.T, try func() error) {
	t.Helper()
	limit := time.After(hangLimit)
	for poll := time.Tick(pollInterval); ; {
		err := try()
		if err == nil {
			return
		}
		select {
		case <-poll:
		case <-limit:
			t.Fatalf("after %v: %v", hangLimit, err)
		}
	}
}
