package simulation

import (
	"errors"
	"slices"
	"time"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/tests/support/history"
)

// These quantify what docs/reference/availability.md excepts below cluster version 5.
const (
	// wideWriteRanges is "dozens of ranges".
	wideWriteRanges = 24
	// tooWideRanges take about as long to latch one by one as a latch may be held.
	tooWideRanges = 200
)

// wideWrites follows the writes over dozens of ranges, which each split or merge may restart.
type wideWrites map[*history.Op]wideWrite

type wideWrite struct {
	ranges []uint64
	// restarted is when ranges last changed, or 0.
	restarted time.Duration
}

// observe notes the ranges of a request in flight, if it is a wide write. op may be nil.
func (ws wideWrites) observe(op *history.Op, directory []*rangepb.RangeDescriptor, now time.Duration) {
	if op == nil || !mayWrite(op) {
		return
	}
	ranges := rangesOf(op, directory)
	switch before, known := ws[op]; {
	case len(ranges) < wideWriteRanges:
	case !known:
		ws[op] = wideWrite{ranges: ranges}
	case !slices.Equal(before.ranges, ranges):
		ws[op] = wideWrite{ranges: ranges, restarted: now}
	}
}

// lastRestart returns when the ranges last changed under a wide write that shares keys with op,
// op itself included. It is 0 if they never did, and for a read.
func (ws wideWrites) lastRestart(op *history.Op) (last time.Duration) {
	if !mayWrite(op) {
		return 0
	}
	spans := spansOf(op)
	for other, w := range ws { // in any order: it takes the maximum
		if slices.ContainsFunc(spansOf(other), func(s rangepb.Span) bool { return slices.ContainsFunc(spans, s.Overlaps) }) {
			last = max(last, w.restarted)
		}
	}
	return last
}

// timeOutIfTooWide ends a write that may never get all its latches in time, as the request timeout would.
func (c *simClient) timeOutIfTooWide() {
	if c.op == nil || !mayWrite(c.op) || c.w.time.now < c.began+restWithin/2 || c.node.front().Version.Current() >= placementpb.Version5 {
		return
	}
	if dir := c.node.front().Router.Directory(); dir != nil && len(rangesOf(c.op, dir.All())) >= tooWideRanges {
		c.leave()
		c.w.left++
		c.end(history.Unknown, nil, errors.New("the request timed out"))
	}
}

func rangesOf(op *history.Op, directory []*rangepb.RangeDescriptor) (ranges []uint64) {
	spans := spansOf(op)
	for _, d := range directory {
		if slices.ContainsFunc(spans, d.Span().Overlaps) {
			ranges = append(ranges, d.RangeId)
		}
	}
	return ranges
}

func mayWrite(op *history.Op) bool {
	return slices.ContainsFunc(accessesOf(op), func(a mvcc.Access) bool { return a.Write })
}
