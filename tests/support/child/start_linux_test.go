package child

import (
	"io"
	"os"
	"os/exec"
	"runtime"
	"testing"
	"time"
)

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func TestChildOutlivesItsCallersThread(t *testing.T) {
	cmd := exec.Command("sh", "-c", "cat; exit 3")
	input, err := cmd.StdinPipe()
	check(t, err)
	started := make(chan error)
	go func() {
		runtime.LockOSThread()
		started <- Start(cmd)
	}()
	check(t, <-started)
	check(t, input.Close())
	_ = cmd.Wait() // The exit code is checked below.
	if cmd.ProcessState.ExitCode() != 3 {
		t.Errorf("the child ended with %v", cmd.ProcessState)
	}
}

// The child holds a pipe open for as long as it lives.
func TestChildEndsWithItsParent(t *testing.T) {
	if os.Getenv("CHILD_TEST_PARENT") != "" {
		cmd := exec.Command("sleep", "120")
		cmd.Stdout = os.Stdout
		check(t, Start(cmd))
		return
	}
	r, w, err := os.Pipe()
	check(t, err)
	defer r.Close()
	parent := exec.Command(os.Args[0], "-test.run="+t.Name())
	parent.Env, parent.Stdout = []string{"CHILD_TEST_PARENT=1", "PATH=" + os.Getenv("PATH")}, w
	check(t, Run(parent))
	check(t, w.Close())
	check(t, r.SetReadDeadline(time.Now().Add(time.Minute)))
	_, err = io.ReadAll(r)
	check(t, err)
}
