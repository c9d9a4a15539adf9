package child

import (
	"cmp"
	"os/exec"
	"runtime"
	"syscall"

	"golang.org/x/sys/unix"
)

// Start is cmd.Start. When this process ends, the child gets SIGKILL, unless cmd names another Pdeathsig.
func Start(cmd *exec.Cmd) error { return StartIn(cmd, func() error { return nil }) }

// StartIn is Start from a thread that has called enter, so that the child inherits its namespaces. The thread is
// not used again.
func StartIn(cmd *exec.Cmd, enter func() error) error {
	cmd.SysProcAttr = cmp.Or(cmd.SysProcAttr, new(syscall.SysProcAttr))
	cmd.SysProcAttr.Pdeathsig = cmp.Or(cmd.SysProcAttr.Pdeathsig, syscall.SIGKILL)
	started := make(chan error)
	go func() {
		// The signal comes when the thread that forked ends, so that thread must last as long as the child.
		runtime.LockOSThread()
		err := enter()
		if err == nil {
			err = cmd.Start()
		}
		if err != nil {
			started <- err
			return
		}
		pid := cmd.Process.Pid
		started <- nil
		// WNOWAIT leaves the exit status to cmd.Wait.
		for unix.Waitid(unix.P_PID, pid, new(unix.Siginfo), unix.WEXITED|unix.WNOWAIT, nil) == unix.EINTR {
		}
	}()
	return <-started
}
