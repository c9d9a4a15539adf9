package router

import (
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/hawser-kv/hawser/internal/stages"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// nudgeAfter is how long a read waits for a range before it nudges it, and again.
const nudgeAfter = 300 * time.Millisecond

// nudgesAtOnce bounds the ranges that a read nudges and watches for an outage at a time. Each costs calls to other
// nodes, and thousands would keep those from the work that the read waits for.
const nudgesAtOnce = 128

// Point is where a read stands: R and the compacted revision as the sequencer (S) says them (or
// the node's newest satisfied cut), and the revision that is read.
type Point struct {
	// Revision is R, what the response header says (etcd/R4).
	Revision int64
	// Compacted is the compacted revision, -1 while nothing was compacted.
	Compacted int64
	// At is the revision of the view: R, or an older one that was asked for.
	At int64
	// missing are the leases that the read asked about and that do not live.
	missing []int64
}

// leaseExists says whether a lease that the read asked about lives.
func (p *Point) leaseExists(id int64) bool { return !slices.Contains(p.missing, id) }

// resolve says which revision a read that asks for rev gets: 0 and below mean
// the current one (etcd/R3).
func (p *Point) resolve(rev int64) (int64, error) {
	switch {
	case rev <= 0:
		return p.Revision, nil
	case rev > p.Revision:
		return 0, mvcc.ErrFutureRev
	case rev < p.Compacted:
		return 0, mvcc.ErrCompacted
	}
	return rev, nil
}

// errAskAgain is returned by an evaluation that needs a new R.
var errAskAgain = errors.New("router: ask for a new revision")

// readPlan is a read of several spans at one revision.
type readPlan struct {
	spans []mvcc.Access
	// rev is the revision asked for, 0 or below: current.
	rev int64
	// permit under which it was allowed (R9).
	permit       uint64
	serializable bool
	// eval evaluates the pieces on the view, and may take its time. It runs again if the read starts
	// over, as after errAskAgain.
	eval func(p Point, v mvcc.OpenView, pieces []rangepb.Piece) error
	// noView: eval opens what it needs itself and gets a nil view.
	noView bool
	// gated: it ends with an *outage instead of waiting for an unavailable range.
	gated bool
	// share is what eval counts the response in, empty at each try. nil: it holds little.
	share *Share
	// timing may be nil.
	timing *stages.Stopwatch
	// leases are asked about (Point.leaseExists).
	leases []int64
	// given is what the sequencer has answered the sender of a delegated get, or nil. It serves one attempt at most.
	given *rangepb.ReadPoint
}

// read performs a read.
func (r *Router) read(t *task, plan *readPlan) error {
	if plan.serializable {
		return r.readSerializable(t, plan)
	}
	return r.readLinearizable(t, plan)
}

// read is one linearizable read.
type read struct {
	*readPlan
	r *Router
	t *task
	// turn is taken when a split has sent the read back, until it has its view.
	turn *turn
}

// readLinearizable makes attempts until one has a result. Whatever does not fit on the way
// starts the read again with a new query.
func (r *Router) readLinearizable(t *task, plan *readPlan) error {
	o := read{readPlan: plan, r: r, t: t}
	defer o.endTurn()
	for n := 1; ; n++ {
		dir := r.dir.Load()
		err := o.attempt(dir)
		again, ok := err.(retry) //nolint:errorlint // only the attempt itself can say so
		if !ok {
			return err
		}
		if err := o.pause(again.cause, dir, n); err != nil {
			return err
		}
	}
}

// pause waits until the cause of a retry may have passed.
func (o *read) pause(cause error, dir *Directory, attempt int) error {
	if e := outageOf(cause); e != nil {
		if o.gated {
			return e
		}
		o.endTurn()
		return o.r.suspend(o.t, e, o.share)
	}
	o.timing.Enter(stages.StageQueue)
	if lacksRoom(cause) {
		return o.r.waitForRoom(o.t, o.share, cause)
	}
	o.r.counters.add(&o.r.counters.ReadRetries, 1)
	return o.r.backOff(o.t, dir, attempt)
}

// attempt follows R5. One query names all ranges of the spans with their epochs. Then each range must
// have resolved min(r, m). Then one view is opened over all of them, and evaluated.
func (o *read) attempt(dir *Directory) error {
	if dir == nil {
		return retry{}
	}
	o.timing.Enter(stages.StageGrant)
	pieces := dir.Pieces(o.spans)
	a := o.takeGiven(pieces)
	asks := a == nil
	var err error
	if asks {
		if a, err = o.query(pieces); err != nil {
			return err
		}
	}
	point := Point{Revision: a.Revision, Compacted: compactedOf(a.Compacted), missing: a.Missing}
	if point.At, err = point.resolve(o.rev); err != nil {
		return err
	}
	for i := range pieces {
		pieces[i].Resolve = min(point.At, a.Marks[i])
	}
	if err := o.awaitResolved(pieces); err != nil {
		return err
	}
	if err := o.t.offload(); err != nil {
		return err
	}
	if err := o.evaluate(point, pieces); err != nil {
		o.share.pause()
		return o.failed(err)
	}
	if asks { // The sequencer owes a cut only to the node that it has answered.
		o.r.Saw(point.Revision)
	}
	return nil
}

// takeGiven returns the answer that came with a delegated get, once. It returns nil unless that names
// the range and the epoch in which this node finds the key, since it is valid for no others.
func (o *read) takeGiven(pieces []rangepb.Piece) *placementpb.QueryAnswer {
	at := o.given
	o.given = nil
	if at == nil || len(pieces) != 1 || pieces[0].RangeID != at.RangeId || pieces[0].Epoch != at.Epoch {
		return nil
	}
	return &placementpb.QueryAnswer{Revision: at.Revision, Compacted: at.Compacted, Marks: []int64{at.Mark}}
}

// query asks the sequencer for R, and for the m of each piece.
func (o *read) query(pieces []rangepb.Piece) (*placementpb.QueryAnswer, error) {
	a, err := await(o.t, func(done func(*placementpb.QueryAnswer, error)) func() {
		if len(o.leases) > 0 {
			return o.r.cfg.Sequencer.QueryLeases(o.permit, rangeEpochs(pieces), o.leases, done)
		}
		return o.r.queries.query(o.permit, rangeEpochs(pieces), done)
	})
	switch {
	case err != nil && o.t.err() != nil:
		return nil, o.t.err()
	case err != nil: // the session ended; a read may always ask again
		o.r.counters.add(&o.r.counters.FailedQueries, 1)
		return nil, retry{}
	case !a.Refused && len(a.Marks) != len(pieces):
		panic(fmt.Sprintf("router: query of %d ranges answered with %d marks", len(pieces), len(a.Marks)))
	case !a.Refused:
		return a, nil
	}
	err = refusalOf(a)
	if isSentBack(err) {
		o.takeTurn()
	}
	return nil, err
}

// rangeEpochs names the ranges of pieces. A single one, as of most reads, takes one allocation.
func rangeEpochs(pieces []rangepb.Piece) []*placementpb.RangeEpoch {
	if len(pieces) == 1 {
		var one struct {
			epoch placementpb.RangeEpoch
			list  [1]*placementpb.RangeEpoch
		}
		one.epoch.RangeId, one.epoch.Epoch, one.list[0] = pieces[0].RangeID, pieces[0].Epoch, &one.epoch
		return one.list[:]
	}
	all := make([]placementpb.RangeEpoch, len(pieces))
	out := make([]*placementpb.RangeEpoch, len(pieces))
	for i, p := range pieces {
		all[i].RangeId, all[i].Epoch = p.RangeID, p.Epoch
		out[i] = &all[i]
	}
	return out
}

// compactedOf returns etcd's form of the compacted revision: -1 while nothing
// was compacted (etcd/X6); 0 is a compaction like any other.
func compactedOf(rev int64) int64 { return max(rev, -1) }

// resolution is the wait of a read for its ranges.
type resolution struct {
	// end gets a nil error when left reaches zero, and each error of a range with the index of its piece.
	end      inbox[result[int]]
	left     atomic.Int32
	resolved []atomic.Bool
	// one is the room for resolved in a read of one range.
	one [1]atomic.Bool
}

// awaitResolved waits until the range of each piece has resolved what the piece names. It nudges the first of
// those that take too long, and gives up if one of them is unavailable.
func (o *read) awaitResolved(pieces []rangepb.Piece) error {
	r := o.r
	if e := r.outages.ofRead(pieces, o.spans); e != nil {
		return retry{e}
	}
	o.timing.Enter(stages.StageApply)
	if len(pieces) == 0 {
		return nil
	}
	w := r.startResolution(o.t, pieces)
	for overdue := false; !w.end.ready(); overdue = true {
		var slow []rangepb.Piece
		for i := 0; i < len(pieces) && len(slow) < nudgesAtOnce; i++ {
			if !w.resolved[i].Load() {
				slow = append(slow, pieces[i])
			}
		}
		if overdue {
			if e := r.outages.ofRead(slow, o.spans); e != nil {
				return retry{e}
			}
			r.counters.add(&r.counters.SlowReads, len(slow))
		}
		nudge, stop := r.alarm(o.t, nudgeAfter)
		for i := range slow {
			if r.outages.awaits(&slow[i], overdue); overdue {
				r.cfg.Ranges.Nudge(slow[i].RangeID)
			}
		}
		err := o.t.wait(func() bool { return w.end.ready() || nudge.Load() })
		if stop(); err != nil {
			return err
		}
	}
	end := w.end.close()[0]
	if end.err == nil {
		return nil
	}
	if unserved(end.err) {
		r.outages.awaits(&pieces[end.value], false)
	}
	return o.failed(end.err)
}

// startResolution asks all ranges side by side.
func (r *Router) startResolution(t *task, pieces []rangepb.Piece) *resolution {
	w := &resolution{end: inbox[result[int]]{t: t}}
	w.resolved = slices.Grow(w.one[:0], len(pieces))[:len(pieces)]
	w.left.Store(int32(len(pieces)))
	for i := range pieces {
		id := pieces[i].RangeID
		r.cfg.Ranges.Await(id, pieces[i].Epoch, pieces[i].Resolve, func(err error) {
			if err == nil && w.resolved[i].Swap(true) {
				panic(fmt.Sprintf("router: range %d answered an await twice", id))
			}
			if err != nil || w.left.Add(-1) == 0 {
				w.end.put(result[int]{i, err})
			}
		})
	}
	return w
}

// evaluate opens the view and evaluates the read on it.
func (o *read) evaluate(point Point, pieces []rangepb.Piece) error {
	o.timing.Enter(stages.StageRead)
	if o.noView {
		return o.eval(point, nil, pieces)
	}
	v, err := o.r.cfg.Ranges.View(point.At, pieces)
	if errors.Is(err, mvcc.ErrCompacted) && o.rev <= 0 {
		return errAskAgain
	} else if err != nil {
		return err
	}
	defer v.Close()
	o.endTurn()
	o.r.cfg.Ranges.Prefetch(v, o.spans, false)
	return o.share.evaluate(func() error { return o.eval(point, v, pieces) })
}

// failed returns a retry for an error of a range or of the evaluation that passes, and any other as it is.
func (o *read) failed(err error) error {
	// After errAskAgain the revision was forgotten between the query and the read. The sequencer says
	// compacted now, or gives a newer R (R9).
	if errors.Is(err, errAskAgain) || lacksRoom(err) {
		return retry{err}
	}
	if isSentBack(err) {
		o.takeTurn()
	}
	if passes(err) || rangepb.KindOf(err) == rangepb.Unknown {
		return retry{}
	}
	return err
}

// takeTurn makes the splits to come wait: one has sent the read back.
func (o *read) takeTurn() {
	if o.turn == nil {
		o.turn = o.r.turns.take(o.spans)
	}
}

func (o *read) endTurn() {
	o.r.turns.end(o.turn)
	o.turn = nil
}
