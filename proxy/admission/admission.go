// Package admission lets other components configure and use a server's admission of requests. The logic is in
// proxy/internal/admission, which documents these names, and DESIGN.md explains it.
package admission

import (
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proxy/internal/admission"
)

// The controller, and what it takes and returns.
type (
	Controller = admission.Controller
	Config     = admission.Config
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

// New returns a controller that knows no router. That of a proxy.Keyspace also bounds what its router holds.
func New(cfg Config) *Controller {
	return admission.New(cfg, func(int64, bool) bool { return true })
}

// ForKeys describes a request of the KV service.
func ForKeys(client Client, req *mvcc.Request) Request {
	classified := *req
	classified.Classify(client)
	return admission.ForKeys(&classified)
}

// ForLease describes a call that reads or writes a lease.
func ForLease(client Client, lane Lane) Request { return admission.ForLease(client, lane) }
