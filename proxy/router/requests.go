package router

import (
	"context"
	"errors"
	"runtime"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/internal/stages"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/importmark"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// Start begins a request and returns how to leave it. done is called once, unless
// it is left: with the finished result of a range, put, delete or transaction.
// The request has passed mvcc.CheckRequest and is not changed any more, also not
// after it was left: it may still be under way. What the response holds counts
// until done returns.
func (r *Router) Start(req *mvcc.Request, exec Exec, done func(*mvcc.Result, error)) (cancel func()) {
	share := r.cfg.Responses.newShare()
	leave := start(r, exec, func(t *task) (*mvcc.Result, error) { return r.do(t, req, share, false) }, func(res *mvcc.Result, err error) {
		done(res, err)
		share.Release()
	})
	return func() {
		leave()
		share.Release()
	}
}

// clientWrite is a write whose request shows the local replica whether the client has left.
type clientWrite struct {
	write
	request   mvcc.Request
	abandoned atomic.Bool
	began     time.Time
}

// Milliseconds implements mvcc.Request.Stopwatch.
func (o *clientWrite) Milliseconds() int64 { return max(o.r.cfg.Now().Sub(o.began).Milliseconds(), 0) }

// do performs a request. If gated, it ends with an *outage instead of waiting for an unavailable range.
func (r *Router) do(t *task, req *mvcc.Request, share *Share, gated bool) (*mvcc.Result, error) {
	if !req.IsReadOnly() {
		o := &clientWrite{write: write{r: r, t: t, share: share, origin: origin{gated: gated}}, request: *req}
		o.req, o.request.Abandoned = &o.request, &o.abandoned
		o.began, o.request.Stopwatch = r.cfg.Now(), o
		return o.run()
	}
	if node, id := r.readerOf(req); node != 0 {
		return r.delegateGet(t, node, id, req, func() (*mvcc.Result, error) { return r.query(t, req, nil, share, gated) })
	}
	return r.query(t, req, nil, share, gated)
}

// query performs a request that only reads, on this node. at is readPlan.given.
func (r *Router) query(t *task, req *mvcc.Request, at *rangepb.ReadPoint, share *Share, gated bool) (*mvcc.Result, error) {
	res := new(mvcc.Result)
	var plan readPlan
	if req.Range != nil {
		plan = r.planRange(req, share, res)
	} else {
		plan = r.planTxn(req, share, res)
	}
	plan.timing, plan.gated, plan.given = req.Stages, gated, at
	if err := r.read(t, &plan); err != nil {
		return nil, err
	}
	return res, nil
}

// DoShared runs a request and waits for it; see Start. The errors are those of mvcc
// and of this package, and for what only reads the context's. The share is what the
// response holds; the caller releases it, or has that done (Responses.Attach). After
// an error it is nil.
//
// A caller that can send rows from Share.File passes a translator. Those rows have passed through it,
// and the result has placeholders for them. If t is nil, nothing spills.
func (r *Router) DoShared(ctx context.Context, req *mvcc.Request, t translator) (*mvcc.Result, *Share, error) {
	share := r.cfg.Responses.newShare()
	share.call, share.translator = ctx, t
	if req.Put == nil {
		share.pacer = pacerFrom(ctx)
		share.list = rangeCall{r: r, req: req.Range, mayExceed: len(req.Range.GetRangeEnd()) > 0 && ctx.Value(listKey{}) != nil}
	}
	if timing := stages.StopwatchFrom(ctx); timing != nil {
		req.Stages = timing
		defer timing.Leave()
	}
	res, err := block(ctx, r, !req.IsReadOnly(), func(t *task) (*mvcc.Result, error) { return r.do(t, req, share, isGated(ctx)) })
	if err != nil {
		share.Release()
		return nil, nil, err
	}
	return res, share, nil
}

// Do is DoShared for who needs the response for a moment.
func (r *Router) Do(ctx context.Context, req *mvcc.Request) (*mvcc.Result, error) {
	res, share, err := r.DoShared(ctx, req, nil)
	if err == nil {
		share.Release()
	}
	return res, err
}

// Range reads (etcd/R1 to etcd/R10). header.revision is R, also when an older
// revision was asked for. mvcc.ErrFutureRev, mvcc.ErrCompacted.
func (r *Router) Range(ctx context.Context, permit uint64, req *pb.RangeRequest) (*pb.RangeResponse, error) {
	res, err := r.Do(ctx, &mvcc.Request{Range: req, Permit: permit})
	if err != nil {
		return nil, err
	}
	return res.Range, nil
}

// planRange reads at the revision that the request names, or at R.
func (r *Router) planRange(req *mvcc.Request, share *Share, res *mvcc.Result) readPlan {
	rng := req.Range
	if rng.Revision != 0 { // the view is at the revision already
		rng = proto.CloneOf(rng)
		rng.Revision = 0
	}
	return readPlan{
		spans: req.Spans(), rev: req.Range.Revision, permit: req.Permit, serializable: req.Range.Serializable, share: share,
		eval: func(p Point, v mvcc.OpenView, _ []rangepb.Piece) error {
			share.list.revision = p.At
			resp, err := evaluateRange(v, &mvcc.Request{Range: rng, Revisions: req.Revisions}, share)
			if err != nil && req.Range.Revision > 0 {
				return err // a GC threshold follows only committed compactions (R9)
			} else if err != nil {
				return forgotten(err)
			}
			*res = mvcc.Result{Range: resp}
			res.Finish(p.Revision)
			return nil
		},
	}
}

// evaluateRange reads a range into memory or into the share's file.
func evaluateRange(v mvcc.View, req *mvcc.Request, share *Share) (*pb.RangeResponse, error) {
	rows := share.spill()
	if rows == nil {
		return mvcc.EvaluateRange(v, req, share)
	}
	res, err := mvcc.Evaluate(v, req, mvcc.Env{Response: share, Spill: rows})
	if err != nil {
		return nil, err
	}
	return res.Range, nil
}

// planTxn evaluates a transaction that only reads, at one R (etcd/T10).
func (r *Router) planTxn(req *mvcc.Request, share *Share, res *mvcc.Result) readPlan {
	return readPlan{
		spans: req.Spans(), permit: req.Permit, serializable: req.IsSerializable(), share: share,
		eval: func(p Point, v mvcc.OpenView, _ []rangepb.Piece) error {
			found, err := evaluate(p, v, req, r.env(share))
			if err != nil {
				return err
			}
			found.Finish(p.Revision)
			*res = *found
			return nil
		},
	}
}

// forgotten turns the error of a view whose revision was forgotten after it was
// opened into one that asks the sequencer (S) again.
func forgotten(err error) error {
	if errors.Is(err, mvcc.ErrCompacted) && !errors.Is(err, importmark.ErrImportLost) {
		return errAskAgain
	}
	return err
}

// Confirm asks S for the current revision: a linearizable read of nothing. It
// fails while S cannot be reached; ErrStalePermit.
func (r *Router) Confirm(ctx context.Context, permit uint64) (int64, error) {
	var rev int64
	err := r.readAt(ctx, readPlan{permit: permit, noView: true, eval: func(p Point, _ mvcc.OpenView, _ []rangepb.Piece) error {
		rev = p.Revision
		return nil
	}})
	return rev, err
}

// Hash is the answer of HashKV.
type Hash struct {
	Hash uint32
	// Revision is the current one, HashRevision the one that was hashed,
	// Compacted -1 while nothing was compacted.
	Revision, HashRevision, Compacted int64
}

// HashKV hashes the whole keyspace at rev, 0: the current revision
// (etcd/MA4). mvcc.ErrFutureRev, mvcc.ErrCompacted.
func (r *Router) HashKV(ctx context.Context, permit uint64, rev int64) (Hash, error) {
	return r.hashKV(ctx, permit, rev, false)
}

// LocalHashKV is HashKV as a serializable read: it does not need the sequencer.
func (r *Router) LocalHashKV(ctx context.Context, rev int64) (Hash, error) {
	return r.hashKV(ctx, placementpb.Unchecked, rev, true)
}

// hashKV takes the highest floor for the compacted revision, since one hash covers all keys (R15).
func (r *Router) hashKV(ctx context.Context, permit uint64, rev int64, serializable bool) (Hash, error) {
	var h Hash
	err := r.readAt(ctx, readPlan{
		spans: []mvcc.Access{{Start: []byte{}}}, rev: rev, permit: permit, serializable: serializable, noView: true,
		eval: func(p Point, _ mvcc.OpenView, pieces []rangepb.Piece) error {
			if floor := r.cfg.Floors().Highest(nil, nil); 0 < rev && rev < floor {
				return mvcc.ErrCompacted
			} else if floor > 0 {
				p.Compacted = max(p.Compacted, min(floor, p.At))
			}
			h = Hash{Revision: p.Revision, HashRevision: p.At, Compacted: p.Compacted}
			if rev < 0 { // etcd hashes what is at or below it: nothing
				h.HashRevision = rev
				h.Hash = mvcc.NewHasher(0).Sum()
				return nil
			}
			sum := mvcc.NewHasher(0)
			if sum.Sorter = r.cfg.NewHashSorter(); sum.Sorter != nil {
				defer sum.Sorter.Close()
			}
			sum.Pause = func() error {
				// On a machine with few cores all requests would queue behind it.
				runtime.Gosched()
				return ctx.Err()
			}
			for more := true; more; more = sum.EndWalk() {
				if err := r.cfg.Ranges.HashVersions(p.At, p.Compacted, pieces, sum); err != nil {
					return forgotten(err)
				}
			}
			h.Hash = sum.Sum()
			return nil
		},
	})
	return h, err
}

// startRead begins a read for a caller who does not wait. eval runs through exec.
func (r *Router) startRead(plan readPlan, exec Exec, done func(error)) (cancel func()) {
	return start(r, exec, func(t *task) (struct{}, error) { return struct{}{}, r.read(t, &plan) }, func(_ struct{}, err error) { done(err) })
}

// readAt runs a read and waits for it; eval runs on this goroutine.
func (r *Router) readAt(ctx context.Context, plan readPlan) error {
	plan.timing, plan.gated = stages.StopwatchFrom(ctx), plan.gated || isGated(ctx)
	defer plan.timing.Leave()
	_, err := block(ctx, r, false, func(t *task) (struct{}, error) { return struct{}{}, r.read(t, &plan) })
	return err
}
