package child

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"syscall"
	"testing"
)

// shell supervises a script, and returns when the script has printed a line. Its input stays open.
func shell(t *testing.T, script string, hooks Hooks) *Process {
	t.Helper()
	printed := make(chan struct{})
	cmd := exec.Command("sh", "-c", script)
	cmd.Stdout = &Log{OnLine: func([]byte) { close(printed) }}
	if _, err := cmd.StdinPipe(); err != nil {
		t.Fatal(err)
	}
	p, err := SuperviseWith(cmd, hooks)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(p.Kill)
	<-printed
	return p
}

func TestTerminateReportsOnlyAFailure(t *testing.T) {
	for trap, fails := range map[string]bool{"'exit 0'": false, "-": false, "'exit 3'": true} {
		p := shell(t, "trap "+trap+" TERM; echo; while :; do :; done", Hooks{})
		if err := p.Terminate(t.Context()); (err != nil) != fails || p.Running() || p.EndedByItself() {
			t.Errorf("trap %s: error %v, running %v, ended by itself %v", trap, err, p.Running(), p.EndedByItself())
		}
	}
}

func TestKillEndsAPausedProcessThatTerminateCannotEnd(t *testing.T) {
	p := shell(t, "trap '' TERM; echo; read line", Hooks{})
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if err := p.Terminate(ctx); !errors.Is(err, context.Canceled) || !p.Running() {
		t.Fatalf("error %v, running %v", err, p.Running())
	}
	if err := p.Signal(syscall.SIGSTOP); err != nil {
		t.Fatal(err)
	}
	p.Kill()
	if err := p.Signal(syscall.SIGCONT); err != nil || p.State().ExitCode() != -1 {
		t.Errorf("signal after the end: %v; state %v", err, p.State())
	}
}

func TestUnexpectedEndIsReported(t *testing.T) {
	var cleanup string
	p := shell(t, "echo; exit 3", Hooks{Cleanup: func(state *os.ProcessState, expected bool) {
		cleanup = fmt.Sprint(state.ExitCode(), expected)
	}})
	<-p.Exited()
	if cleanup != "3 false" || !p.EndedByItself() {
		t.Errorf("the cleanup saw %q; ended by itself: %v", cleanup, p.EndedByItself())
	}
}

func TestLogReportsWholeLines(t *testing.T) {
	var lines []string
	log := &Log{OnLine: func(line []byte) { lines = append(lines, string(line)) }}
	for _, part := range []string{"o", "ne\ntwo\n\nth", "ree"} {
		fmt.Fprint(log, part)
	}
	if !slices.Equal(lines, []string{"one", "two", ""}) || log.Tail(5) != "three" || log.Tail(99) != log.String() {
		t.Errorf("lines %q of %q", lines, log)
	}
}
