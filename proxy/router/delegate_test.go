package router

import (
	"errors"
	"testing"
	"time"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// pointReader is another node that serves every range. It keeps the points of its gets, and answers none.
type pointReader struct {
	slowReader
	window time.Duration
	points []*rangepb.ReadPoint
}

func (p *pointReader) WindowOf(uint64) time.Duration { return p.window }

func (p *pointReader) Delegate(_, _ uint64, _ *mvcc.Request, at *rangepb.ReadPoint, _ func(*mvcc.Result, rangepb.WriteAnswer)) func() {
	p.points = append(p.points, at)
	return func() {}
}

// countedQueries counts the queries to a sequencer.
type countedQueries struct {
	Sequencer
	queries int
}

func (c *countedQueries) Query(permit uint64, ranges []*placementpb.RangeEpoch, done func(*placementpb.QueryAnswer, error)) func() {
	c.queries++
	return c.Sequencer.Query(permit, ranges, done)
}

func (w *world) countQueries() *countedQueries {
	c := &countedQueries{Sequencer: w.router.cfg.Sequencer}
	w.router.cfg.Sequencer = c
	return c
}

func TestDelegatedGetsShareTheSendersQueryOnlyWhileCPUIsShort(t *testing.T) {
	const gets = 5
	for name, c := range map[string]struct {
		here, there time.Duration
		pending     int64
		queries     int
	}{
		"spare CPU":                        {pending: manyRequests},
		"short here":                       {here: time.Millisecond, queries: 1},
		"short there":                      {there: time.Millisecond, pending: manyRequests, queries: 1},
		"short there, but only a few gets": {there: time.Millisecond, pending: manyRequests - 1},
	} {
		w := newWorld(t, 1, "m")
		w.sendCut()
		mark := w.must(put("a", "1")).Put.Header.Revision
		newest := w.must(put("z", "1")).Put.Header.Revision
		reader, counted := &pointReader{window: c.there}, w.countQueries()
		w.router.cfg.Peers, w.router.cfg.QueryWindow = reader, func() time.Duration { return c.here }
		w.router.pending.Store(c.pending)
		for range gets {
			defer w.start(get("a", "")).cancel()
		}
		for len(reader.points) < gets && w.step() {
		}
		if len(reader.points) != gets || counted.queries != c.queries {
			t.Errorf("%s: %d gets were delegated after %d queries", name, len(reader.points), counted.queries)
		}
		for _, at := range reader.points {
			if (at != nil) != (c.queries > 0) || at != nil && (at.RangeId != 1 || at.Epoch != 1 || at.Revision != newest || at.Mark != mark) {
				t.Errorf("%s: a get came with %v, after writes at %d and %d", name, at, mark, newest)
			}
		}
	}
}

func TestADelegatedGetUsesOnlyAPointOfItsRangeAndEpoch(t *testing.T) {
	w := newWorld(t, 1, "m")
	w.sendCut()
	w.router.cfg.Go = w.exec
	old := w.must(put("a", "old")).Put.Header.Revision
	w.must(put("a", "new"))
	for name, c := range map[string]struct {
		at       *rangepb.ReadPoint
		revision int64
		value    string
		queries  int
		err      error
	}{
		"a point":             {at: &rangepb.ReadPoint{RangeId: 1, Epoch: 1, Revision: old, Mark: old}, value: "old"},
		"none":                {value: "new", queries: 1},
		"another epoch":       {at: &rangepb.ReadPoint{RangeId: 1, Epoch: 2, Revision: old, Mark: old}, value: "new", queries: 1},
		"another range":       {at: &rangepb.ReadPoint{RangeId: 2, Epoch: 1, Revision: old, Mark: old}, value: "new", queries: 1},
		"a revision above it": {at: &rangepb.ReadPoint{RangeId: 1, Epoch: 1, Revision: old, Mark: old}, revision: old + 1, err: mvcc.ErrFutureRev},
		"a compacted one":     {at: &rangepb.ReadPoint{RangeId: 1, Epoch: 1, Revision: old, Compacted: old, Mark: old}, revision: old - 1, err: mvcc.ErrCompacted},
	} {
		o, counted := &op{req: get("a", "")}, w.countQueries()
		o.req.Range.Revision = c.revision
		w.router.Delegated().Run(o.req, c.at, func(res *mvcc.Result, a rangepb.WriteAnswer) { o.done, o.res, o.err = true, res, a.Err })
		w.run(o)
		if !errors.Is(o.err, c.err) || counted.queries != c.queries || o.err == nil && string(o.res.Range.Kvs[0].Value) != c.value {
			t.Errorf("%s: %v, %v after %d queries", name, o.res, o.err, counted.queries)
		}
	}
}

func TestADelegatedGetWaitsForTheMarkOfItsPoint(t *testing.T) {
	w := newWorld(t, 1)
	w.sendCut()
	w.router.cfg.Go = w.exec
	coming := w.next
	o := &op{req: get("a", "")}
	at := &rangepb.ReadPoint{RangeId: 1, Epoch: 1, Revision: coming, Mark: coming}
	w.router.Delegated().Run(o.req, at, func(res *mvcc.Result, a rangepb.WriteAnswer) { o.done, o.res, o.err = true, res, a.Err })
	for w.nudged[1] == 0 && !o.done && w.step() {
	}
	w.must(put("a", "awaited"))
	if w.run(o); o.err != nil || len(o.res.Range.Kvs) != 1 || o.res.Range.Header.Revision != coming {
		t.Errorf("%v, %v", o.res, o.err)
	}
}

// failingQueries is a sequencer whose queries end with an error. Without one, they never end.
type failingQueries struct {
	Sequencer
	err error
}

func (f failingQueries) Query(_ uint64, _ []*placementpb.RangeEpoch, done func(*placementpb.QueryAnswer, error)) func() {
	if f.err != nil {
		done(nil, f.err)
	}
	return func() {}
}

func TestAGetIsDelegatedWithoutAPointIfItsSharedQueryBringsNone(t *testing.T) {
	const window = time.Millisecond
	for name, c := range map[string]struct {
		err    error
		within time.Duration
	}{
		"no answer": {within: nudgeAfter},
		"an error":  {err: errors.New("overloaded"), within: window},
	} {
		w, reader := newWorld(t, 1), &pointReader{}
		w.sendCut()
		w.router.cfg.Sequencer = failingQueries{w.router.cfg.Sequencer, c.err}
		w.router.cfg.Peers = reader
		w.router.cfg.QueryWindow = func() time.Duration { return window }
		began, o := w.now, w.start(get("a", ""))
		for len(reader.points) == 0 && !o.done && w.step() {
		}
		if len(reader.points) != 1 || reader.points[0] != nil || w.now-began > c.within {
			t.Errorf("%s: after %v, the get was delegated with the points %v", name, w.now-began, reader.points)
		}
		o.cancel()
	}
}
