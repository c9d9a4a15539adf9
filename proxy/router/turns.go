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

// writeTurn holds the turn of a write. The answer that sends the write back takes it, on the range's
// worker, because the next split may begin before the write's task runs.
type writeTurn struct {
	mu   sync.Mutex
	turn *turn
	// closed: the write has ended, so a late answer takes no turn.
	closed bool
}

// takeTurnAfter makes the splits to come wait until the write is done, if err says that one has sent it back.
func (o *write) takeTurnAfter(err error, spans []mvcc.Access) {
	if err == nil || !isSentBack(err) {
		return
	}
	o.turn.mu.Lock()
	defer o.turn.mu.Unlock()
	if o.turn.turn == nil && !o.turn.closed {
		o.turn.turn = o.r.turns.take(spans)
	}
}

// remove returns the turn, or nil, for the caller to end.
func (w *writeTurn) remove() (x *turn) {
	w.mu.Lock()
	defer w.mu.Unlock()
	x, w.turn = w.turn, nil
	return x
}

func (w *writeTurn) close() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.closed = true
}
