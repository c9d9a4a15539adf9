// Package router answers requests over the whole keyspace from ranges: which
// ranges a request touches, one revision for all of them, and what to do when a
// range is split, has no leader, or the sequencer S is silent (revisions.md R4,
// R5, R7, R11).
//
// A request is a sequential function that waits only through its task (task.go). For a gRPC handler
// that runs on the handler's goroutine. For all others it is a coroutine that the answers resume, so the
// simulation runs it from one thread. The package is a core: goroutines, clocks and timers come only from
// its Config, or from the runtime of a request's context. What may take long
// (evaluating a read, finishing a response) never runs on the ranges' workers. No request holds a lock while it waits.
//
// Begin with write.go, transaction.go, revoke.go and read.go. neighbours.go says what they ask of others.
// responses.go bounds the memory of large responses.
//
// What is tried again is only what proves that nothing was applied. Anything
// else reaches the client as Unavailable, as in etcd.
package router

import (
	"container/list"
	"sync"
	"sync/atomic"

	"github.com/hawser-kv/hawser/internal/background"
)

// Router routes requests. All methods are safe for concurrent use.
type Router struct {
	cfg Config
	dir atomic.Pointer[Directory]
	// answered is the highest revision given to a client of this node: what a
	// serializable read does not go below.
	answered atomic.Int64
	// deferrals numbers the writes that have deferred splits and merges.
	deferrals atomic.Uint64

	pending, pendingWrites atomic.Int64
	// held counts what MaxHeldBytes bounds.
	held atomic.Int64
	// spansUnderWay counts the deletions of spans that were evaluated and are not
	// decided: they may become pending.
	spansUnderWay atomic.Int64
	spanOwners    spanOwners
	counters      counters

	// turns are those of the requests that splits have sent back.
	turns turns
	// delegated runs the requests of other nodes.
	delegated Delegated
	patience  getPatience
	queries   sharedQueries
	outages   outages

	// callers has the *caller of finished requests, and callersMade spreads them over stopped.
	callers     sync.Pool
	callersMade atomic.Uint64
	coroutines  coroutines
	// stopped are closed by Stop. Requests wait on one of several: a channel that
	// all of them share is a lock that all of them meet.
	stopped  [16]chan struct{}
	stopOnce sync.Once

	mu struct {
		sync.Mutex
		// onDirectory holds each *task that the next change of dir wakes, in the order of their coming.
		onDirectory list.List
	}
}

// New returns a router. It serves when the first cut has come.
func New(cfg Config) *Router {
	cfg.EnsureDefaults()
	r := &Router{cfg: cfg}
	r.delegated.r, r.outages.r = r, r
	r.queries.cfg, r.queries.open = &r.cfg, map[queryKey]*sharedQuery{}
	for i := range r.stopped {
		r.stopped[i] = make(chan struct{})
	}
	return r
}

// Stop ends the waiting of every request under way and of those to come with
// ErrStopped.
func (r *Router) Stop() {
	r.stopOnce.Do(func() {
		for _, c := range r.stopped {
			close(c)
		}
		r.coroutines.stop()
	})
}

func (r *Router) isStopped() bool { return background.Closed(r.stopped[0]) }

// Responses returns the bound of what large responses hold.
func (r *Router) Responses() *Responses { return r.cfg.Responses }

// Pending returns the number of requests under way.
func (r *Router) Pending() int64 { return r.pending.Load() }

// PendingWrites returns the number of requests under way that may write.
func (r *Router) PendingWrites() int64 { return r.pendingWrites.Load() }

// LocalRevision is the newest revision this node knows of without asking S:
// whatever says a revision and has none of its own says this one (headers,
// metrics, what decides on compactions). It never falls, is not below what this
// node's store has or has compacted (Saw), and not below any revision that a
// client was told. 1, that of an empty keyspace, before anything is known.
//
// It does not wait for the ranges: one that lags, or is damaged, keeps the frontier
// back, and the revision of the keyspace is what S says.
func (r *Router) LocalRevision() int64 {
	newest, compacted := r.cfg.Frontier.Revision()
	return max(r.answered.Load(), 1, newest, compacted)
}

// LocalCompacted is the cluster's compacted revision as of the newest cut, or -1 if there is none.
func (r *Router) LocalCompacted() int64 {
	_, compacted := r.cfg.Frontier.Revision()
	return compactedOf(compacted)
}

// Saw tells of a revision that a client was told, that this node's store has or has compacted, or that S
// has named to somebody else than the router.
func (r *Router) Saw(rev int64) {
	for {
		old := r.answered.Load()
		if old >= rev || r.answered.CompareAndSwap(old, rev) {
			return
		}
	}
}
