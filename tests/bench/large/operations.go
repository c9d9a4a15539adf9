package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/tests/bench/harness"
	"github.com/hawser-kv/hawser/tests/support/processes"
)

// stop ends a member's process, and keeps its CPU time.
func (s *store) stop(ctx context.Context, m *processes.Member, signal syscall.Signal) error {
	used, err := m.Usage()
	if err != nil {
		return err
	}
	s.endedCPU += used.CPU
	if signal == syscall.SIGKILL {
		m.Kill()
		return nil
	}
	return m.Terminate(ctx)
}

func (s *store) crash(ctx context.Context) (string, error) { return s.startAfter(ctx, syscall.SIGKILL) }

func (s *store) restart(ctx context.Context) (string, error) {
	return s.startAfter(ctx, syscall.SIGTERM)
}

// startAfter restarts the first member. The bytes that it reads include those of LSM compactions.
func (s *store) startAfter(ctx context.Context, signal syscall.Signal) (string, error) {
	if err := s.stop(ctx, s.first, signal); err != nil {
		return "", err
	}
	size := s.first.DiskBytes()
	serves, err := s.cluster.Restart(ctx, s.first)
	if err != nil {
		return "", err
	}
	if err := s.awaitIdle(ctx); err != nil {
		return "", err
	}
	read, err := bytesRead(s.first)
	return fmt.Sprintf("Serves after %.2f s; reads %.1f%% of %d MB until idle", serves.Seconds(), 100*float64(read)/float64(size), size/1e6), err
}

// awaitIdle waits until the members use less than 5% of a core for three seconds.
func (s *store) awaitIdle(ctx context.Context) error {
	for {
		elapsed, cpu, err := s.timed(func() error { return harness.Pause(ctx, 3*time.Second) })
		if err != nil || cpu < elapsed/20 {
			return err
		}
	}
}

// bytesRead includes reads from the page cache, but not those of mapped files.
func bytesRead(m *processes.Member) (read int64, _ error) {
	figures, err := os.ReadFile(fmt.Sprintf("/proc/%d/io", m.Pid()))
	if err != nil {
		return 0, err
	}
	_, err = fmt.Sscanf(string(figures), "rchar: %d", &read)
	return read, err
}

// addMember adds a learner, promotes it as soon as the cluster allows, and waits until it serves.
func (s *store) addMember(ctx context.Context) (string, error) {
	began := time.Now()
	size := s.first.DiskBytes()
	m, err := s.cluster.NewMember()
	if err != nil {
		return "", err
	}
	members := pb.NewClusterClient(s.cluster.Conns[0])
	added, err := members.MemberAdd(ctx, &pb.MemberAddRequest{PeerURLs: []string{m.PeerURL()}, IsLearner: true})
	if err != nil {
		return "", err
	}
	if err := m.Join(added.Members); err != nil {
		return "", err
	}
	if s.kill {
		if err := s.crashAtSize(ctx, m, size/3); err != nil {
			return "", err
		}
	}
	for {
		_, refusal := members.MemberPromote(ctx, &pb.MemberPromoteRequest{ID: added.Member.ID})
		if refusal == nil {
			break
		}
		if err := errors.Join(harness.Pause(ctx, 100*time.Millisecond), s.cluster.Ended()); err != nil {
			return "", errors.Join(err, refusal)
		}
	}
	err = s.cluster.Await(ctx, m)
	copied := float64(m.DiskBytes()) / 1e6
	return fmt.Sprintf("%.0f MB at %.1f MB/s", copied, copied/time.Since(began).Seconds()), err
}

// crashAtSize kills a member once its directory has a size, and starts it again.
func (s *store) crashAtSize(ctx context.Context, m *processes.Member, size int64) error {
	for m.DiskBytes() < size {
		if err := errors.Join(harness.Pause(ctx, 200*time.Millisecond), s.cluster.Ended()); err != nil {
			return err
		}
	}
	if err := s.stop(ctx, m, syscall.SIGKILL); err != nil {
		return err
	}
	return m.Start()
}

func (s *store) backupDir() string { return filepath.Join(s.cluster.Dir, "backup") }

func (s *store) backup(ctx context.Context) (string, error) {
	return s.command(ctx, "backup", "create", s.backupDir(), "--endpoints", s.first.ClientURL())
}

func (s *store) restore(ctx context.Context) (string, error) {
	restored := filepath.Join(s.cluster.Dir, "restored")
	return s.command(ctx, "backup", "restore", s.backupDir(), "--data-dir", restored)
}

func (s *store) scrub(ctx context.Context) (string, error) {
	return s.command(ctx, "range", "check", "--endpoints", s.first.ClientURL())
}

// command runs a subcommand of Hawser, and returns what its own process has used.
func (s *store) command(ctx context.Context, args ...string) (string, error) {
	cmd := exec.CommandContext(ctx, s.hawser, args...)
	if output, err := cmd.CombinedOutput(); err != nil {
		return "", fmt.Errorf("%s: %w: %s", cmd, err, output)
	}
	state := cmd.ProcessState
	cpu := state.UserTime() + state.SystemTime()
	return fmt.Sprintf("The command takes %.1f s of CPU and %d MiB", cpu.Seconds(), state.SysUsage().(*syscall.Rusage).Maxrss>>10), nil
}
