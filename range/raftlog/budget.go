package raftlog

import (
	"math"
	"sync/atomic"
)

// Budget bounds what the logs of a node keep beyond what they must: applied entries
// in memory for followers close behind, and rows for followers that are far behind.
// A node may have ten thousand groups, so what each may keep cannot be multiplied by
// their number. Nothing is refused when a budget is used up: logs keep less then.
// Safe for concurrent use.
type Budget struct {
	// TailBytes is for entries in memory.
	TailBytes uint64
	// RowLimit returns the bound for rows of entries, given the bytes in use. It must not block.
	RowLimit func(used uint64) uint64

	tail, rows atomic.Int64
}

// usage is what of a budget one log has counted.
type usage struct{ tail, rows int64 }

// Used returns the bytes of entries in memory and of rows, of all logs together.
func (b *Budget) Used() (tail, rows uint64) {
	return uint64(b.tail.Load()), uint64(b.rows.Load())
}

// Unbounded returns a budget that always has room.
func Unbounded() *Budget {
	return &Budget{TailBytes: math.MaxUint64, RowLimit: func(uint64) uint64 { return math.MaxUint64 }}
}

// TailFree and RowsFree say whether there is room for more.
func (b *Budget) TailFree() bool { return uint64(b.tail.Load()) < b.TailBytes }

// RowsFree: see TailFree.
func (b *Budget) RowsFree() bool {
	used := uint64(b.rows.Load())
	return used < b.RowLimit(used)
}

// UseBudget makes the log count what it keeps in b, until Close.
func (l *Log) UseBudget(b *Budget) {
	l.Close()
	l.budget = b
	l.account()
}

// Close takes the log out of the budget. The log is not used any more.
func (l *Log) Close() {
	if l.budget != nil {
		l.budget.tail.Add(-l.counted.tail)
		l.budget.rows.Add(-l.counted.rows)
		l.budget, l.counted = nil, usage{}
	}
}

// account brings the budget up to date.
func (l *Log) account() {
	if l.budget == nil {
		return
	}
	now := usage{int64(l.tailBytes), int64(l.bytes)}
	if d := now.tail - l.counted.tail; d != 0 {
		l.budget.tail.Add(d)
	}
	if d := now.rows - l.counted.rows; d != 0 {
		l.budget.rows.Add(d)
	}
	l.counted = now
}
