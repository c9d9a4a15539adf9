package node

import (
	"os"
	"sync"
	"time"

	"github.com/prometheus/procfs"

	"github.com/hawser-kv/hawser/internal/capacity/machine"
	"github.com/hawser-kv/hawser/range/cgroup"
)

const (
	// spareInterval separates two samples. The kernel counts idle time in steps of 10 ms.
	spareInterval = 200 * time.Millisecond
	// spareMemory is the longest time whose mean still describes the present.
	spareMemory = 5 * spareInterval
)

// cpuSample has two running totals.
type cpuSample struct {
	at time.Time
	// used is the CPU time of the process, and idle the idle time of all the machine's cores.
	used, idle time.Duration
}

// spareCPU implements engine.Config.SpareCPU. CPU is spare only if both the process's limit and the other
// programs on the machine leave it. It samples when it is asked, so an idle node pays nothing.
type spareCPU struct {
	machine machine.Machine
	// cores is what the process may use, which can be a fraction.
	cores    float64
	now      func() time.Time
	used     func() time.Duration
	idleTime func() time.Duration

	mu struct {
		sync.Mutex
		last  cpuSample
		spare bool
	}
}

func newSpareCPU(m machine.Machine) *spareCPU {
	cores := min(float64(m.Cores), cgroup.Cores(os.DirFS("/")))
	return &spareCPU{machine: m, cores: cores, now: time.Now, used: cpuTime, idleTime: machineIdleTime}
}

// exists reports whether CPU was spare in the last interval.
func (s *spareCPU) exists() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	now := s.now()
	last := s.mu.last
	elapsed := now.Sub(last.at)
	if elapsed < spareInterval {
		return s.mu.spare
	}
	next := cpuSample{at: now, used: s.used(), idle: s.idleTime()}
	unused := s.cores - float64(next.used-last.used)/float64(elapsed)
	idle := float64(next.idle-last.idle) / float64(elapsed)
	s.mu.last = next
	s.mu.spare = elapsed <= spareMemory && s.machine.HasSpareCPU(min(unused, idle))
	return s.mu.spare
}

// machineIdleTime returns 0 where it is unknown. A core that waits for the disk is not idle.
func machineIdleTime() time.Duration {
	proc, err := procfs.NewDefaultFS()
	if err != nil {
		return 0
	}
	stat, err := proc.Stat()
	if err != nil {
		return 0
	}
	return time.Duration(stat.CPUTotal.Idle * float64(time.Second))
}
