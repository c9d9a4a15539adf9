package stats

import (
	"io/fs"
	"runtime"
	"sync"
	"time"

	"github.com/hawser-kv/hawser/internal/capacity"
)

// cpuQuotaInterval is how often the cgroup's quota is read, since a container can be resized.
const cpuQuotaInterval = 10 * time.Second

// CPUShare measures CPU time against what the process may use. GOMAXPROCS alone overstates that:
// Go rounds a cgroup's quota up, to two cores at least. Safe for concurrent use.
type CPUShare struct {
	root fs.FS
	used func() time.Duration

	mu struct {
		sync.Mutex
		quota  float64
		readAt time.Time
		// perCore is the share of the CPU time up to counted.
		counted, perCore time.Duration
	}
}

// NewCPUShare takes the root of the file system that has /proc and /sys, and a function that
// returns the CPU time of the process.
func NewCPUShare(root fs.FS, used func() time.Duration) *CPUShare {
	return &CPUShare{root: root, used: used}
}

// PerCore returns the CPU time so far per available core. It grows like wall time while the
// process uses all that it may.
func (s *CPUShare) PerCore(now time.Time) time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	if now.Sub(s.mu.readAt) >= cpuQuotaInterval {
		s.mu.quota, s.mu.readAt = capacity.CgroupCores(s.root), now
	}
	used, cores := s.used(), min(s.mu.quota, float64(min(runtime.GOMAXPROCS(0), runtime.NumCPU())))
	s.mu.perCore += time.Duration(float64(used-s.mu.counted) / cores)
	s.mu.counted = used
	return s.mu.perCore
}
