package sequencer

import (
	"maps"
	"slices"
)

// splitting is the requests to split ranges that are not open, by range id: they wait for
// the range's leader to register, for so many ticks.
// The requests of a range stay in the order in which they came.
type splitting map[uint64][]*splitRequest

// splitRequest is a split that someone asked for.
type splitRequest struct {
	asker
	key   []byte
	ticks int // waited
	// automatic: the planner ordered it.
	automatic bool
}

// add makes a request wait for the range.
func (q splitting) add(id uint64, r *splitRequest) { q[id] = append(q[id], r) }

// take returns the requests that wait for the range; they wait no more.
func (q splitting) take(id uint64) []*splitRequest {
	defer delete(q, id)
	return q[id]
}

// tick returns the requests that have now waited for after ticks; they wait no more.
func (q splitting) tick(after int) (late []*splitRequest) {
	for _, id := range slices.Sorted(maps.Keys(q)) {
		for _, r := range q.take(id) {
			if r.ticks++; r.ticks < after {
				q.add(id, r)
			} else {
				late = append(late, r)
			}
		}
	}
	return late
}
