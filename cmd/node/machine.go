package node

import (
	"cmp"
	"os"
	"runtime"

	"github.com/hawser-kv/hawser/internal/capacity"
	"github.com/hawser-kv/hawser/range/engine"
)

// machineOf returns what a server may use. GOMAXPROCS follows the cgroup's CPU quota.
func machineOf(c *Config) capacity.Machine {
	m := capacity.Machine{
		Cores:       min(runtime.GOMAXPROCS(0), runtime.NumCPU()),
		MemoryBytes: cmp.Or(c.MemoryLimitBytes, engine.MemoryLimit(os.DirFS("/"))),
		Descriptors: descriptorLimit(),
	}
	if c.Embedded {
		return m.Shared()
	}
	return m
}
