package main

import (
	"context"
	"fmt"
	"iter"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/hawser-kv/hawser/tests/bench/harness"
)

// usage has the figures of all members of a cluster together.
type usage [figures]float64

const (
	cpuMicros = iota
	// sleeps are the voluntary context switches of all threads.
	sleeps
	// transfers are the system calls that read or write, on sockets and files.
	transfers
	// packets are TCP's data packets between the members.
	packets
	syncs
	diskBytes
	figures
)

// plus returns u + factor × other.
func (u usage) plus(other usage, factor float64) usage {
	for i := range u {
		u[i] += factor * other[i]
	}
	return u
}

// reader returns some figures of a rival since its start.
type reader func(*rival, context.Context) (usage, error)

// meter returns what each rival uses during a function. Earlier readers do not count in the figures of later ones.
func meter(ctx context.Context, rivals []*rival, during func() error, readers ...reader) ([]usage, error) {
	used := make([]usage, len(rivals))
	add := func(factor float64, readers iter.Seq2[int, reader]) error {
		for _, read := range readers {
			for i, r := range rivals {
				u, err := read(r, ctx)
				if err != nil {
					return err
				}
				used[i] = used[i].plus(u, factor)
			}
		}
		return nil
	}
	if err := add(-1, slices.All(readers)); err != nil {
		return nil, err
	}
	if err := during(); err != nil {
		return nil, err
	}
	return used, add(1, slices.Backward(readers))
}

// readSyncs counts the syncs of the WAL. etcd's commits of its database add two each.
func (r *rival) readSyncs(ctx context.Context) (u usage, _ error) {
	for _, m := range r.Members {
		_, text, err := m.Get(ctx, "/metrics")
		if err != nil {
			return u, err
		}
		u[syncs] += numberAfter(text, "\netcd_disk_wal_fsync_duration_seconds_count ")
		if r.name == "etcd" {
			u[syncs] += 2 * numberAfter(text, "\netcd_disk_backend_commit_duration_seconds_count ")
		}
	}
	return u, nil
}

func (r *rival) readPackets(ctx context.Context) (u usage, _ error) {
	sockets, err := harness.ReadSockets(ctx, r.Members)
	for _, v := range sockets.Since(nil) {
		u[packets] += v.Packets / 2 // both ends count each
	}
	return u, err
}

// readProcesses reads the kernel's counters. Those of the threads have the CPU time in nanoseconds, and Go keeps its threads.
func (r *rival) readProcesses(context.Context) (u usage, _ error) {
	for _, m := range r.Members {
		io, err := os.ReadFile(fmt.Sprintf("/proc/%d/io", m.Pid()))
		if err != nil {
			return u, err
		}
		u[transfers] += numberAfter(string(io), "syscr:") + numberAfter(string(io), "syscw:")
		u[diskBytes] += numberAfter(string(io), "\nwrite_bytes:")
		threads, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*", m.Pid())) // the pattern is valid
		for _, thread := range threads {
			schedule, _ := os.ReadFile(thread + "/schedstat") // the thread may have ended
			status, _ := os.ReadFile(thread + "/status")
			u[cpuMicros] += numberAfter(string(schedule), "") / 1000
			u[sleeps] += numberAfter(string(status), "\nvoluntary_ctxt_switches:")
		}
	}
	return u, nil
}

// numberAfter returns the number that follows a marker in a text, or 0.
func numberAfter(text, marker string) float64 {
	_, rest, _ := strings.Cut(text, marker)
	for word := range strings.FieldsSeq(rest) {
		n, _ := strconv.ParseFloat(word, 64)
		return n
	}
	return 0
}
