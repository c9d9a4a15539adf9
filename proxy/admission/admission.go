// Package admission lets other components configure and use a server's admission of requests. The logic is in
// proxy/internal/admission, which documents these names, and DESIGN.md explains it.
package admission

import (
	"time"

	"github.com/hawser-kv/hawser/internal/capacity/monitor"
	"github.com/hawser-kv/hawser/internal/capacity/workbudget"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proxy/internal/admission"
)

// The controller, and what it takes and returns.
type (
	Controller = admission.Controller
	Client     = mvcc.Client
	Request    = admission.Request
	Origin     = admission.Origin
	Lane       = admission.Lane
	LaneStats  = admission.LaneStats
	Ticket     = admission.Ticket
	Scanner    = admission.Scanner
)

// The lanes and the origins.
const (
	Read      = admission.Read
	Write     = admission.Write
	BulkWrite = admission.BulkWrite
	Scan      = admission.Scan
	Fetch     = admission.Fetch

	Remote    = admission.Remote
	Local     = admission.Local
	InProcess = admission.InProcess
)

// The errors of a rejection, and the list of lanes.
var (
	ErrOverloaded = admission.ErrOverloaded
	ErrMemoryFull = admission.ErrMemoryFull
	Lanes         = admission.Lanes
)

// Config says what a Controller is made of. Its functions must not block.
type Config struct {
	// Now returns the time since a fixed moment. After calls f once, d from now, never inline.
	Now   func() time.Duration
	After func(d time.Duration, f func()) (stop func())
	// MaxBytes bounds the memory of waiting and running requests. Spared ones have half as much
	// again. 0: 512 MiB.
	MaxBytes int64
	// MaxWait is the longest time that a request waits. 0: 3.5 s.
	MaxWait time.Duration
	// Cores is the number of processors, of which scans leave a quarter, or one, to other work.
	Cores int
	// Window, if set, is the lowest limit of every lane. The simulation sets it to a few requests.
	Window int64
	// Congested reports whether the node's link has had a queue lately. Default: never.
	Congested func() bool
	// HasRoom is router.Router.HasRoomFor, which a proxy.Keyspace fills in. Default: always.
	HasRoom func(bytes int64, urgent bool) bool
	// Background is the budget of the node. Default: one of its own, which sees only the waits of clients.
	Background *Budget
}

// Budget is a node's budget for background work.
type Budget = workbudget.Budget

// New returns a controller.
func New(cfg Config) *Controller {
	if cfg.Congested == nil {
		cfg.Congested = func() bool { return false }
	}
	if cfg.HasRoom == nil {
		cfg.HasRoom = func(int64, bool) bool { return true }
	}
	if cfg.Background == nil {
		cfg.Background = workbudget.New(cfg.Now, new(monitor.Monitor), float64(max(cfg.Cores, 2)))
	}
	limits := admission.Config{Now: cfg.Now, After: cfg.After, MaxBytes: cfg.MaxBytes, Window: cfg.Window, MaxWait: cfg.MaxWait, Cores: cfg.Cores}
	return admission.New(limits, cfg.Background, cfg.Congested, cfg.HasRoom)
}

// ForKeys describes a request of the KV service.
func ForKeys(client Client, req *mvcc.Request) Request {
	classified := *req
	classified.Classify(client)
	return admission.ForKeys(&classified)
}

// ForLease describes a call that reads or writes a lease.
func ForLease(client Client, lane Lane) Request { return admission.ForLease(client, lane) }
