package sequencer

import (
	"maps"
	"slices"
)

// splitting is the requests to split ranges that are not open: they wait for
// the range's leader to register, for so many ticks.
// The requests of a range stay in the order in which they came.
type splitting struct {
	// ledgers are those with requests, by id.
	ledgers map[uint64]*ledger
	after   int
}

// splitRequest is a split that someone asked for.
type splitRequest struct {
	asker
	key   []byte
	ticks int // waited
	// automatic: the planner ordered it.
	automatic bool
}

// add makes a request wait for the range.
func (q *splitting) add(x *ledger, r *splitRequest) {
	x.splits, q.ledgers[x.id] = append(x.splits, r), x
}

// take returns the requests that wait for the range; they wait no more.
func (q *splitting) take(x *ledger) []*splitRequest {
	splits := x.splits
	x.splits = nil
	delete(q.ledgers, x.id)
	return splits
}

// tick returns the requests that waited too long; they wait no more.
func (q *splitting) tick() (late []*splitRequest) {
	for _, id := range slices.Sorted(maps.Keys(q.ledgers)) {
		x := q.ledgers[id]
		for _, r := range q.take(x) {
			if r.ticks++; r.ticks < q.after {
				q.add(x, r)
			} else {
				late = append(late, r)
			}
		}
	}
	return late
}
