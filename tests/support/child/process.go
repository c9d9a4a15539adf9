package child

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"sync/atomic"
	"syscall"
)

// Process supervises a child that runs beside its test, such as a server. Its methods are safe for concurrent use.
type Process struct {
	cmd    *exec.Cmd
	exited chan struct{}
	// expected is set once the caller has ended the process, or has begun to wait for its end.
	expected atomic.Bool
}

// Hooks are optional functions that run at the start and the end of a process.
type Hooks struct {
	// Enter is passed to StartIn.
	Enter func() error
	// Cleanup runs after the process has ended, and before Exited is closed. It is told whether the end was expected.
	Cleanup func(state *os.ProcessState, expected bool)
}

// Supervise starts cmd. It takes the place of cmd.Wait.
func Supervise(cmd *exec.Cmd) (*Process, error) { return SuperviseWith(cmd, Hooks{}) }

// SuperviseWith is Supervise with hooks.
func SuperviseWith(cmd *exec.Cmd, hooks Hooks) (*Process, error) {
	var err error
	if hooks.Enter == nil {
		err = Start(cmd)
	} else {
		err = StartIn(cmd, hooks.Enter)
	}
	if err != nil {
		return nil, fmt.Errorf("start %s: %w", cmd.Path, err)
	}
	p := &Process{cmd: cmd, exited: make(chan struct{})}
	go func() {
		defer close(p.exited)
		_ = cmd.Wait() // State tells how it ended.
		if hooks.Cleanup != nil {
			hooks.Cleanup(cmd.ProcessState, p.expected.Load())
		}
	}()
	return p, nil
}

// Pid returns the process ID.
func (p *Process) Pid() int { return p.cmd.Process.Pid }

// Exited is closed when the process has ended and all of its output has been copied.
func (p *Process) Exited() <-chan struct{} { return p.exited }

// State tells how the process ended. It is nil until then.
func (p *Process) State() *os.ProcessState {
	select {
	case <-p.exited:
		return p.cmd.ProcessState
	default:
		return nil
	}
}

// Running reports whether the process has not ended yet. A paused process is running.
func (p *Process) Running() bool { return p.State() == nil }

// EndedByItself reports whether the process has ended without a call of Kill, Terminate or Wait.
func (p *Process) EndedByItself() bool { return !p.Running() && !p.expected.Load() }

// Signal sends a signal, unless the process has ended.
func (p *Process) Signal(sig os.Signal) error {
	if err := p.cmd.Process.Signal(sig); err != nil && !errors.Is(err, os.ErrProcessDone) {
		return fmt.Errorf("signal %v to process %d: %w", sig, p.Pid(), err)
	}
	return nil
}

// Wait waits for the end of the process or of the context, and returns State.
func (p *Process) Wait(ctx context.Context) (*os.ProcessState, error) {
	p.expected.Store(true)
	select {
	case <-p.exited:
		return p.cmd.ProcessState, nil
	case <-ctx.Done():
		return nil, fmt.Errorf("process %d has not ended: %w", p.Pid(), ctx.Err())
	}
}

// Kill sends SIGKILL, which also ends a paused process, and waits for the end.
func (p *Process) Kill() {
	p.expected.Store(true)
	_ = p.cmd.Process.Kill() // It may have ended.
	<-p.exited
}

// Terminate sends SIGTERM and waits for the end. It returns an error if the process fails,
// or if the context ends first. In that case the process is still running.
func (p *Process) Terminate(ctx context.Context) error {
	p.expected.Store(true)
	if err := p.Signal(syscall.SIGTERM); err != nil {
		return err
	}
	state, err := p.Wait(ctx)
	if err != nil {
		return err
	}
	// etcd sends itself the signal again after a clean shutdown.
	if !state.Success() && state.Sys().(syscall.WaitStatus).Signal() != syscall.SIGTERM {
		return fmt.Errorf("process %d ended with %v", p.Pid(), state)
	}
	return nil
}
