package main

import (
	"context"
	"fmt"
	"net/netip"
	"os"
	"strconv"
	"strings"

	"github.com/prometheus/procfs"
	"golang.org/x/sys/unix"

	"github.com/hawser-kv/hawser/tests/bench/harness"
	"github.com/hawser-kv/hawser/tests/support/processes"
)

// counts are sums over all servers of a cluster. Unlike times, they do not drift with the machine's speed.
type counts struct {
	// Messages are TCP segments with data between servers. SystemCalls are reads and writes.
	Messages, SystemCalls, Syncs, Allocations, CPUMicros float64
}

// plus returns c + factor*d.
func (c counts) plus(factor float64, d counts) counts {
	return counts{
		c.Messages + factor*d.Messages, c.SystemCalls + factor*d.SystemCalls, c.Syncs + factor*d.Syncs,
		c.Allocations + factor*d.Allocations, c.CPUMicros + factor*d.CPUMicros,
	}
}

// countsOf returns what each server has done since it started.
func countsOf(ctx context.Context, servers []*processes.Member) ([]counts, error) {
	each := make([]counts, len(servers))
	return each, harness.Together(ctx, len(servers), func(ctx context.Context, i int) (err error) {
		if each[i], err = count(ctx, servers[i]); err != nil {
			return fmt.Errorf("counts of %s: %w", servers[i].Name, err)
		}
		return nil
	})
}

func count(ctx context.Context, m *processes.Member) (counts, error) {
	cpu, err := processes.CPUTime(m.Pid())
	if err != nil {
		return counts{}, err
	}
	proc, err := procfs.NewProc(m.Pid())
	if err != nil {
		return counts{}, err
	}
	io, err := proc.IO()
	if err != nil {
		return counts{}, err
	}
	segments, err := peerSegments(proc, m.Client)
	if err != nil {
		return counts{}, err
	}
	_, metrics, err := m.Get(ctx, "/metrics")
	return counts{
		Messages: float64(segments), SystemCalls: float64(io.SyscR + io.SyscW), CPUMicros: float64(cpu.Microseconds()),
		Syncs: metric(metrics, "etcd_disk_wal_fsync_duration_seconds_count"), Allocations: metric(metrics, "go_memstats_mallocs_total"),
	}, err
}

// metric returns the value of a metric without labels, or 0 if the server has none of that name.
func metric(metrics, name string) float64 {
	_, rest, _ := strings.Cut(metrics, "\n"+name+" ")
	text, _, _ := strings.Cut(rest, "\n")
	value, _ := strconv.ParseFloat(text, 64)
	return value
}

// peerSegments returns the segments with data that a process has sent on its open connections, except those at its client address.
func peerSegments(proc procfs.Proc, clientAddress string) (segments uint64, _ error) {
	client, err := netip.ParseAddrPort(clientAddress)
	if err != nil {
		return 0, err
	}
	descriptors, err := proc.FileDescriptors()
	if err != nil {
		return 0, err
	}
	process, err := unix.PidfdOpen(proc.PID, 0)
	if err != nil {
		return 0, os.NewSyscallError("pidfd_open", err)
	}
	defer unix.Close(process)
	for _, theirs := range descriptors {
		ours, err := unix.PidfdGetfd(process, int(theirs), 0)
		if err == unix.EBADF {
			continue // It was closed meanwhile.
		}
		if err != nil {
			return 0, os.NewSyscallError("pidfd_getfd", err)
		}
		segments += segmentsUnlessAt(ours, client.Port())
		_ = unix.Close(ours) // it was only inspected
	}
	return segments, nil
}

// segmentsUnlessAt returns 0 for a descriptor that is no TCP socket, or has the given local port.
func segmentsUnlessAt(fd int, port uint16) uint64 {
	name, _ := unix.Getsockname(fd)
	if local, ok := name.(*unix.SockaddrInet4); !ok || local.Port == int(port) {
		return 0
	}
	info, err := unix.GetsockoptTCPInfo(fd, unix.IPPROTO_TCP, unix.TCP_INFO)
	if err != nil {
		return 0
	}
	return uint64(info.Data_segs_out)
}
