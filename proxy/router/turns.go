package router

import (
	"slices"
	"sync"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// turns keeps splits from starving the requests that they send back.
//
// A split refuses the requests that wait at its range, and they come again with
// the newer directory. The next split of the same keys may come sooner: one that
// is asked for as soon as the last is done always does. So a request that was
// sent back takes a turn until it is done, and a split that begins waits for the
// turns that are taken then on the keys of its range. It does not wait for later
// ones, so splits are not starved either; and a request is sent back once for each
// split that had begun, not for each that will.
//
// It orders the requests and splits of one router only.
type turns struct {
	mu struct {
		sync.Mutex
		taken map[*turn]struct{}
	}
}

// turn is that of one request.
type turn struct {
	spans []mvcc.Access
	// before are the splits that wait for it.
	before []*splitTurn
}

// splitTurn is a split that waits for turns.
type splitTurn struct {
	left int // how many
	f    func()
}

// take begins a turn for a request on the spans. It must be ended.
func (t *turns) take(spans []mvcc.Access) *turn {
	x := &turn{spans: spans}
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.mu.taken == nil {
		t.mu.taken = make(map[*turn]struct{})
	}
	t.mu.taken[x] = struct{}{}
	return x
}

// end ends a turn, nil for none, and lets splits go on that waited for it alone.
func (t *turns) end(x *turn) {
	if x == nil {
		return
	}
	var free []func()
	t.mu.Lock()
	delete(t.mu.taken, x)
	for _, s := range x.before {
		if s.left--; s.left == 0 {
			free = append(free, s.f)
		}
	}
	x.before = nil
	t.mu.Unlock()
	for _, f := range free {
		f()
	}
}

// after calls f when all turns are ended that are taken now on keys of the range:
// at once if there is none.
func (t *turns) after(d *rangepb.RangeDescriptor, f func()) {
	s := &splitTurn{f: f}
	t.mu.Lock()
	// In any order: each turn has its own list of the splits that wait for it.
	for x := range t.mu.taken {
		if slices.ContainsFunc(x.spans, func(a mvcc.Access) bool { return d.Span().Overlaps(keysOf(a)) }) {
			x.before = append(x.before, s)
			s.left++
		}
	}
	wait := s.left > 0
	t.mu.Unlock()
	if !wait {
		f()
	}
}

// noMoreTurns is the turn of a write that has ended, so that a late answer takes none.
var noMoreTurns = new(turn)

// takeTurnAfter makes the splits to come wait until the write is done, if err says that one has sent it back.
// The answer itself calls it, on the range's worker, because the next split may begin before the write's task runs.
func (o *write) takeTurnAfter(err error, spans []mvcc.Access) {
	if err == nil || !isSentBack(err) || o.turn.Load() != nil {
		return
	}
	if x := o.r.turns.take(spans); !o.turn.CompareAndSwap(nil, x) {
		o.r.turns.end(x)
	}
}
