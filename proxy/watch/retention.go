package watch

import (
	"cmp"
	"maps"
	"math"
	"slices"
)

// retention decides how long complete events stay in the tails. The newest always stay, for watchers that start a
// little in the past. Older ones stay while a watcher is on its way to them, unless its stream has stopped.
// Hub.mu guards it.
type retention struct {
	limits     *Limits
	view       *view
	tails      *tails
	groups     *groupSet
	dispatcher *dispatcher
	catchUp    *catchUp

	// lagging has the streams with watchers that are not at the end of the tail, each with what buffer.arrived was when
	// that began or it last took something. trimmedAt is what that was when they were last looked at.
	lagging   map[*Stream]int64
	trimmedAt int64
	// stopped has the streams that were suspended and have taken nothing since.
	stopped map[*Stream]bool
}

// recentBytes bounds the newest events that stay, however large the budget is. Up to twice as much gathers between
// trims, and encodings with previous versions triple that.
const recentBytes = 2 << 20

// lag notes that a watcher of a stream is not at the end of the tail.
func (r *retention) lag(s *Stream) {
	if _, ok := r.lagging[s]; !ok {
		r.lagging[s] = r.tails.buffer.arrived
	}
}

// took notes that the sender of a stream has taken something. If the stream still lags, its time begins again.
func (r *retention) took(s *Stream) {
	delete(r.lagging, s)
	if len(s.ready)+len(s.waiting) > 0 {
		r.lag(s)
	}
}

// forget keeps no more events for a stream that is closed.
func (r *retention) forget(s *Stream) {
	delete(r.lagging, s)
	delete(r.stopped, s)
}

// trim drops what nobody needs, and the oldest events if the rest does not fit. It looks at the lagging watchers
// only once for many events.
func (r *retention) trim() {
	b := &r.tails.buffer
	var keptBytes, kept int
	if len(r.groups.all) > 0 {
		keptBytes = min(r.limits.BufferBytes/32, recentBytes)
		kept = r.limits.SearchedEvents / 2
	}
	grown := b.arrived-r.trimmedAt > int64(keptBytes/4)
	if (b.bytes > 2*keptBytes || b.n > 2*kept) && (grown || len(r.lagging) == 0) {
		r.trimmedAt = b.arrived
		needed := r.needed()
		r.tails.trim(b.below(keptBytes, kept, needed+1))
	}
	for r.tails.bytes() > r.limits.BufferBytes && b.n > 0 {
		base := b.below(b.bytes/4*3, b.n, math.MaxInt64)
		r.dispatcher.lose(gap{upTo: base - 1})
		r.tails.trim(base)
	}
}

// needed returns the revision above which the buffer is needed. Whoever reads history needs all of it.
// It suspends the streams that have stopped.
func (r *retention) needed() int64 {
	needed := r.view.fed()
	if r.catchUp.busy() {
		needed = 0
	}
	if len(r.lagging) == 0 {
		return needed // Sorting would allocate in every step of a node without watchers.
	}
	for _, s := range slices.SortedFunc(maps.Keys(r.lagging), func(a, b *Stream) int { return cmp.Compare(a.number, b.number) }) {
		arrived := r.tails.buffer.arrived - r.lagging[s]
		if r.stopped[s] || arrived > stoppedAfter*int64(r.limits.StreamBytes) {
			r.suspend(s)
			continue
		}
		for _, w := range slices.Concat(s.ready, s.waiting) {
			if w.ended() {
				continue
			}
			needed = min(needed, w.pos)
			if arrived > int64(r.limits.StreamBytes/2) {
				w.fallBehind()
			}
		}
	}
	return needed
}
