package scaling

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/hawser-kv/hawser/tests/support/processes"
)

const (
	// rationPeriod is the time between two looks at the CPU clocks, and burst the most that a member can save up.
	rationPeriod = 2 * time.Millisecond
	burst        = 4 * time.Millisecond
)

// rationer holds processes at a share of a core, by stopping and continuing them.
type rationer struct {
	share   float64
	rations []*ration
}

// ration is a token bucket of CPU time.
type ration struct {
	member *processes.Member
	pid    int
	// used was the CPU time of the process at the time seen.
	used    time.Duration
	seen    time.Time
	credit  time.Duration
	stopped bool
}

// Ration holds each of some running members at a share of a core, until ctx ends.
func Ration(ctx context.Context, share float64, members []*processes.Member) error {
	// The rationer needs a processor at once, however busy the clients are.
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(runtime.NumCPU() + 1))
	r := &rationer{share: share}
	for _, m := range members {
		if err := r.add(m); err != nil {
			return err
		}
	}
	return r.run(ctx)
}

// add adds a running member, before run.
func (r *rationer) add(m *processes.Member) error {
	used, err := processes.CPUTime(m.Pid())
	if err != nil {
		return fmt.Errorf("CPU clock of %s: %w", m.Name, err)
	}
	r.rations = append(r.rations, &ration{member: m, pid: m.Pid(), used: used, seen: time.Now()})
	return nil
}

// run rations the members until ctx ends, and then lets them all run.
func (r *rationer) run(ctx context.Context) error {
	runtime.LockOSThread() // It stays locked, so that the thread and its priority end with the goroutine.
	// Without the privilege for this, members overdraw more and repay it later.
	_ = unix.Setpriority(unix.PRIO_PROCESS, unix.Gettid(), -20)
	defer r.release()
	for ctx.Err() == nil {
		if err := r.enforce(); err != nil {
			return err
		}
		pause := unix.NsecToTimespec(int64(rationPeriod))
		_ = unix.Nanosleep(&pause, nil) // a signal only shortens one period
	}
	return nil
}

func (r *rationer) enforce() error {
	now := time.Now()
	for _, p := range r.rations {
		if err := p.enforce(now, r.share); err != nil {
			return fmt.Errorf("rationing %s: %w", p.member.Name, err)
		}
	}
	return nil
}

func (r *rationer) release() {
	for _, p := range r.rations {
		_ = p.member.Resume() // it may have ended
	}
}

func (p *ration) enforce(now time.Time, share float64) error {
	used, err := processes.CPUTime(p.pid)
	if err != nil {
		return err
	}
	earned := time.Duration(share * float64(now.Sub(p.seen)))
	p.credit = min(p.credit+earned-(used-p.used), burst)
	p.used, p.seen = used, now
	overdrawn := p.credit < 0
	if overdrawn == p.stopped {
		return nil
	}
	p.stopped = overdrawn
	if overdrawn {
		return p.member.Pause()
	}
	return p.member.Resume()
}

// Launcher writes a script into dir that runs a server with one processor, in a mount namespace of its own. There,
// plain files in place of the control groups state its share as a CPU quota.
func Launcher(dir, binary string, share float64) (string, error) {
	const period = 100_000
	quota := int(share * period)
	groups := filepath.Join(dir, "cgroup")
	if err := os.MkdirAll(filepath.Join(groups, "cpu"), 0o700); err != nil {
		return "", err
	}
	for name, text := range map[string]string{
		"cpu.max":               fmt.Sprintln(quota, period),
		"cpu/cpu.cfs_quota_us":  fmt.Sprintln(quota),
		"cpu/cpu.cfs_period_us": fmt.Sprintln(period),
	} {
		if err := os.WriteFile(filepath.Join(groups, name), []byte(text), 0o600); err != nil {
			return "", err
		}
	}
	const inside = `mount --bind "$0" /sys/fs/cgroup && exec "$@"`
	script := fmt.Sprintf("#!/bin/sh\nexport GOMAXPROCS=1\nexec unshare --map-root-user --mount sh -c %s %s %s \"$@\"\n",
		quoted(inside), quoted(groups), quoted(binary))
	path := filepath.Join(dir, filepath.Base(binary))
	return path, os.WriteFile(path, []byte(script), 0o700)
}

func quoted(word string) string { return "'" + strings.ReplaceAll(word, "'", `'\''`) + "'" }
