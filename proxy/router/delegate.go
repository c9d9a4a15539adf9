package router

import (
	"errors"
	"slices"
	"time"

	"github.com/hawser-kv/hawser/internal/stages"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// A request that needs several exchanges with one other node is delegated: that node's router runs
// it (delegated.go), for one round trip in all. No rule depends on who coordinates a request.

func rangeIDs(pieces []rangepb.Piece) []uint64 {
	ids := make([]uint64, len(pieces))
	for i := range pieces {
		ids[i] = pieces[i].RangeID
	}
	return ids
}

// singleKeys reports whether each span is one key, which bounds the work and the response.
func singleKeys(spans []mvcc.Access) bool {
	return !slices.ContainsFunc(spans, func(s mvcc.Access) bool { return !mvcc.IsOneKey(s.Start, s.End) })
}

// rangesOfKeys returns the ids of the ranges that hold spans of single keys. An id may come twice.
func (d *Directory) rangesOfKeys(spans []mvcc.Access) []uint64 {
	ids := make([]uint64, len(spans))
	for i := range spans {
		ids[i] = d.Lookup(spans[i].Start).RangeId
	}
	return slices.Compact(ids)
}

// commonLeader returns the other node that leads all ranges of the write, and the first of those ranges.
// The node is 0 if there is none, or if the write is not to be delegated.
func (o *write) commonLeader() (node, rangeID uint64) {
	if o.reach != anyNode || !singleKeys(o.spans) {
		return 0, 0
	}
	ids := o.dir.rangesOfKeys(o.spans)
	if node, here := o.r.cfg.Peers.CommonLeader(ids); !here {
		return node, ids[0]
	}
	return 0, 0
}

// delegate has another node run the write as a transaction.
func (o *write) delegate(node, rangeID uint64) (*mvcc.Result, error) {
	o.reach = notDelegated
	answer := &inbox[written]{t: o.t}
	o.hold()
	withdraw := o.r.cfg.Peers.Delegate(node, rangeID, o.req, nil, func(res *mvcc.Result, a rangepb.WriteAnswer) {
		o.letGo()
		answer.put(written{res, a})
	})
	return o.awaitWritten(answer, withdraw)
}

// delegate has the sequencer's node run the revoke.
func (rv *revoke) delegate() (Revoked, error) {
	rv.reach = notDelegated
	a, err := await(rv.t, func(done func(rangepb.WriteAnswer, error)) func() {
		return rv.r.cfg.Peers.DelegateRevoke(rv.req.Permit, rv.leases[0], rv.req.Stages, func(a rangepb.WriteAnswer) { done(a, nil) })
	})
	switch {
	case err != nil:
		return Revoked{}, err
	case passes(a.Err):
		return Revoked{}, retry{errChanged}
	case a.Err != nil:
		return Revoked{}, clientError(a.Err)
	}
	return Revoked{Revision: a.Revision, DeletedKeys: a.RevokedKeys}, nil
}

// readerOf returns the node to which a get is delegated, and its range. The node is 0 if the request
// is another kind of read, or if this node has the range.
func (r *Router) readerOf(req *mvcc.Request) (node, rangeID uint64) {
	dir := r.dir.Load()
	if dir == nil || req.Range == nil || req.Range.Serializable || len(req.Range.RangeEnd) > 0 {
		return 0, 0
	}
	rangeID = dir.Lookup(req.Range.Key).RangeId
	return r.cfg.Peers.Reader(rangeID), rangeID
}

// manyRequests must be in progress here before gets wait for each other to relieve another node.
const manyRequests = 16

// getWindow returns how long a get for a node waits for others that can share a query of this server.
// It is 0 while both have CPU to spare. The node then asks the sequencer itself, which is faster.
func (r *Router) getWindow(node uint64) time.Duration {
	if window := r.cfg.QueryWindow(); window > 0 || r.Pending() < manyRequests {
		return window
	}
	return r.cfg.Peers.WindowOf(node)
}

// sharedPoint asks the sequencer for a get, together with the reads that arrive within a window. It returns nil
// if that brings no revision in the time of a delegated get: the replicas may still reach the sequencer.
func (r *Router) sharedPoint(t *task, req *mvcc.Request, window time.Duration) *rangepb.ReadPoint {
	req.Stages.Enter(stages.StageGrant)
	d := r.dir.Load().Lookup(req.Range.Key)
	var a *placementpb.QueryAnswer
	err := r.within(t, r.patience.limit(r.cfg.RequestTimeout), errSilent, func() (err error) {
		a, err = await(t, func(done func(*placementpb.QueryAnswer, error)) func() {
			return r.queries.join(queryKey{req.Permit, d.RangeId, d.Epoch}, window, done)
		})
		return err
	})
	if err != nil || a.Refused {
		return nil
	}
	return &rangepb.ReadPoint{RangeId: d.RangeId, Epoch: d.Epoch, Revision: a.Revision, Compacted: a.Compacted, Mark: a.Marks[0]}
}

// delegateGet has another node run a linearizable read of one key. While CPU is short, this server first asks the sequencer,
// once for many gets. It falls back to an ordinary read if that node fails, or is slower than usual (getPatience).
func (r *Router) delegateGet(t *task, node, id uint64, req *mvcc.Request, fallback func() (*mvcc.Result, error)) (*mvcc.Result, error) {
	var at *rangepb.ReadPoint
	if window := r.getWindow(node); window > 0 {
		at = r.sharedPoint(t, req, window)
		if err := t.err(); err != nil {
			return nil, err
		}
		// The gets of one answer choose their node together, and so share a message.
		node, id = r.readerOf(req)
		if node == 0 {
			return fallback()
		}
	}
	answer := &inbox[written]{t: t}
	began, limit := r.cfg.Now(), r.patience.limit(r.cfg.RequestTimeout)
	withdraw := r.cfg.Peers.Delegate(node, id, req, at, func(res *mvcc.Result, a rangepb.WriteAnswer) {
		if res != nil {
			r.patience.observe(r.cfg.Now().Sub(began), limit)
		}
		answer.put(written{res, a})
	})
	defer func() {
		// Only a caller who has left withdraws it. After a fallback, the late answer still tells its latency.
		if answer.close(); t.err() != nil {
			withdraw()
		}
	}()
	for wait, left := limit, r.cfg.RequestTimeout/2; ; wait = nudgeAfter {
		stop := r.cfg.After(wait, func() { answer.put(written{WriteAnswer: rangepb.WriteAnswer{Err: errSilent}}) })
		w, err := answer.next()
		stop()
		switch left -= wait; {
		case err != nil:
			return nil, err
		case w.res != nil:
			r.Saw(w.Revision)
			return w.res, nil
		// The get of an unavailable range always falls back, because it then waits without holding anything.
		case !errors.Is(w.Err, errSilent), left <= 0, r.outages.affects(id), r.patience.mayFallBack(r.cfg.After):
			return fallback()
		}
	}
}
