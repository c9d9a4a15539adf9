package node

import (
	"sync/atomic"
	"time"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/internal/capacity"
	"github.com/hawser-kv/hawser/internal/capacity/batching"
	"github.com/hawser-kv/hawser/internal/capacity/monitor"
	"github.com/hawser-kv/hawser/internal/capacity/sendlimit"
	"github.com/hawser-kv/hawser/internal/capacity/workbudget"
)

// Resources are what the parts of one server share of its machine.
type Resources struct {
	// machine gives the default limits, and cpuQuota is that of the process, in cores.
	machine  capacity.Machine
	cpuQuota float64
	// monitor measures the load, and cpuTime is its source of that name.
	monitor monitor.Monitor
	cpuTime func() time.Duration
	// hasMemory reports whether the process can spare so many bytes for scratch files.
	hasMemory func(bytes int64) bool
	// sockets are those of clients and peers.
	sockets sendlimit.Limiter
	// budget is that of the background work.
	budget *workbudget.Budget
	// pacer gives the workers and senders their turns.
	pacer *batching.Pacer
	// storeSlack is the source of slack, once there is a store.
	storeSlack atomic.Pointer[func() time.Duration]
}

// NewResources returns those of a small machine that is never busy. A process then describes its own.
func NewResources(electionTimeout time.Duration) *Resources {
	r := &Resources{cpuTime: func() time.Duration { return 0 }, hasMemory: func(int64) bool { return true }}
	r.pacer, r.budget = batching.NewPacer(&r.monitor, electionTimeout, 1), workbudget.New(background.Uptime, &r.monitor, 0)
	return r
}

// startMonitor starts to measure the load. disk and peers are those of monitor.Sources.
func (r *Resources) startMonitor(g *background.Group, disk func() (written uint64, behind bool), peers func() []uint64) {
	r.monitor.Start(g, monitor.Sources{Cores: min(float64(r.machine.Cores), r.cpuQuota), CPUTime: r.cpuTime, Disk: disk, Peers: peers, Ticked: r.sockets.Tick})
}

// slack gives the store's time for large writes to the failure detectors, some of which start
// before the store. It returns 0 while there is none, and is safe for concurrent use.
func (r *Resources) slack() time.Duration {
	if source := r.storeSlack.Load(); source != nil {
		return (*source)()
	}
	return 0
}
