package router

import (
	"slices"
	"sync"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/stages"
)

// A request that needs several exchanges with one other node is delegated: that node's router runs
// it (delegated.go), for one round trip in all. No rule depends on who coordinates a request.

// Peers says where ranges are, and delegates requests to other nodes. The rules for done and
// withdraw are those of Ranges.Write.
type Peers interface {
	// CommonLeader returns the node that is believed to lead all of the ranges, or 0. here says
	// that it is this node.
	CommonLeader(rangeIDs []uint64) (node uint64, here bool)
	// Reader returns a node that can serve a range, or 0 if this one does.
	Reader(rangeID uint64) (node uint64)
	// Overlap calls read for each of n at the same time, and returns their errors. It blocks.
	Overlap(n int, read func(i int) error) error
	// Delegate has a node run a request whose first range is rangeID.
	Delegate(node, rangeID uint64, req *mvcc.Request, done func(*mvcc.Result, rangepb.WriteAnswer)) (withdraw func())
	// DelegateRevoke has the sequencer's node revoke a lease. If that is this node, or unknown,
	// the error is of kind Dropped.
	DelegateRevoke(permit uint64, lease int64, timing *stages.Record, done func(rangepb.WriteAnswer)) (withdraw func())
}

func rangeIDs(pieces []rangepb.Piece) []uint64 {
	ids := make([]uint64, len(pieces))
	for i := range pieces {
		ids[i] = pieces[i].RangeID
	}
	return ids
}

// singleKeys reports whether each span is one key, which bounds the work and the response.
func singleKeys(spans []mvcc.Access) bool {
	return !slices.ContainsFunc(spans, func(s mvcc.Access) bool {
		n := len(s.Start)
		return len(s.End) != n+1 || s.End[n] != 0 || string(s.End[:n]) != string(s.Start)
	})
}

// rangesOfKeys returns the ids of the ranges that hold spans of single keys. An id may come twice.
func (d *Directory) rangesOfKeys(spans []mvcc.Access) []uint64 {
	ids := make([]uint64, len(spans))
	for i := range spans {
		ids[i] = d.Lookup(spans[i].Start).RangeId
	}
	return slices.Compact(ids)
}

// delegate sends a transaction to another node if that leads all of its ranges, and reports
// whether it did. A write is delegated once at most.
func (o *write) delegate() bool {
	peers := o.r.cfg.Peers
	if peers == nil || o.kept || o.strict || o.wide || !singleKeys(o.spans) {
		return false
	}
	ids := o.dir.rangesOfKeys(o.spans)
	node, here := peers.CommonLeader(ids)
	if node == 0 || here {
		return false
	}
	o.hold()
	o.kept = true
	try := o.call.begin()
	o.call.made(try, peers.Delegate(node, ids[0], o.req, o.written))
	return true
}

// delegateRevoke sends a revoke to the sequencer's node, and reports whether it tried to.
func (o *write) delegateRevoke() bool {
	peers, rv := o.r.cfg.Peers, o.revoke
	if peers == nil || o.kept || rv.expired || rv.check != nil {
		return false
	}
	o.kept = true
	try := o.call.begin()
	o.call.made(try, peers.DelegateRevoke(o.req.Permit, rv.leases[0], o.req.Stages, func(a rangepb.WriteAnswer) {
		switch {
		case a.Err == nil:
			rv.deletedKeys = a.RevokedKeys
			o.revoked(a.Revision)
		case passes(a.Err):
			o.begin()
		default:
			o.finish(nil, clientError(a.Err))
		}
	}))
	return true
}

// delegatedGet is a linearizable read of one key that another node runs. It falls back to an
// ordinary read after an error, or if that node is slower than usual (getPatience).
type delegatedGet struct {
	mu sync.Mutex
	// settled: the node has answered, the fallback has begun, or the client has left.
	settled bool
	left    bool
	// cancel ends the fallback.
	cancel func()
}

// readerOf returns the node to which a get is delegated, and its range. The node is 0 if the request
// is another kind of read, or if this node has the range.
func (r *Router) readerOf(req *mvcc.Request) (node, rangeID uint64) {
	peers, dir := r.cfg.Peers, r.dir.Load()
	if peers == nil || dir == nil || req.Range == nil || req.Range.Serializable || len(req.Range.RangeEnd) > 0 {
		return 0, 0
	}
	rangeID = dir.Lookup(req.Range.Key).RangeId
	return peers.Reader(rangeID), rangeID
}

// delegateGet starts a delegatedGet.
func (r *Router) delegateGet(node, id uint64, req *mvcc.Request, done func(*mvcc.Result, error), fallback func() (cancel func())) (cancel func()) {
	g := &delegatedGet{}
	began, limit := r.now(), r.patience.limit(r.cfg.RequestTimeout)
	stop := r.cfg.After(limit, func() {
		r.patience.expire(r.cfg.After, r.cfg.RequestTimeout/2-limit, slowGet{
			unsettled:   g.unsettled,
			unavailable: func() bool { return r.outages.affects(id) },
			fallBack:    func() { g.fallBack(fallback) },
		})
	})
	withdraw := r.cfg.Peers.Delegate(node, id, req, func(res *mvcc.Result, a rangepb.WriteAnswer) {
		stop()
		if res == nil {
			g.fallBack(fallback)
			return
		}
		r.patience.observe(r.now().Sub(began), limit)
		if g.settle() {
			r.sawRevision(a.Revision)
			done(res, nil)
		}
	})
	return func() {
		g.leave()
		stop()
		withdraw()
	}
}

func (g *delegatedGet) unsettled() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return !g.settled
}

// settle reports whether the caller is the first to settle the read.
func (g *delegatedGet) settle() (first bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	first, g.settled = !g.settled, true
	return first
}

func (g *delegatedGet) fallBack(start func() (cancel func())) {
	if !g.settle() {
		return
	}
	cancel := start()
	g.mu.Lock()
	left := g.left
	g.cancel = cancel
	g.mu.Unlock()
	if left {
		cancel()
	}
}

func (g *delegatedGet) leave() {
	g.mu.Lock()
	g.settled, g.left = true, true
	cancel := g.cancel
	g.mu.Unlock()
	if cancel != nil {
		cancel()
	}
}
