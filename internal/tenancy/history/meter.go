// Package history measures the history of each tenant, finds its last change, and enforces history
// quotas (R15). See DESIGN.md.
//
// A [Meter] reads the replicas of one member. A [Cluster] asks the meters, and a [Gate] admits puts.
// Nothing here is stored, and every revision that it reports comes from a version row.
package history

import (
	"bytes"
	"cmp"
	"context"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/hawser-kv/hawser/background"
	"github.com/hawser-kv/hawser/internal/process/invariants"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// rowsPerRequest is the number of versions after which a request begins no further span, or estimates.
const rowsPerRequest = 512 << 10

// Buckets divides a node's keys into parts of a few MiB, whose totals follow the applied events.
type Buckets interface {
	// In returns the parts that make up a span, in key order.
	In(rangepb.Span) []Bucket
}

// Bucket is one such part. Without a Memo, only its Span is known.
type Bucket struct {
	Span rangepb.Span
	Memo *Memo
	// Latest is at least the revision of its last change.
	Latest          int64
	Bytes, Versions int64
	// Garbage is at least the number of versions that are not live, and Largest the size of any.
	Garbage, Largest int64
}

// Memo keeps the last scan of a bucket. The zero value has none.
type Memo struct{ last atomic.Pointer[sizes] }

// sizes is the result of a scan. It is immutable.
type sizes struct {
	span                   rangepb.Span
	latest, floor          int64
	live, history, unfreed int64
	steps                  []step
}

// remembered returns the last scan, if its history is still that above a floor. Its unfreed bytes may
// have been removed since.
func (b *Bucket) remembered(floor int64) *sizes {
	if b.Memo == nil {
		return nil
	}
	s := b.Memo.last.Load()
	if s == nil || s.latest != b.Latest || s.floor != floor || !bytes.Equal(s.span.Start, b.Span.Start) || !bytes.Equal(s.span.End, b.Span.End) {
		return nil
	}
	return s
}

// Meter measures the history in a node's replicas. Its fields are required. It is safe for concurrent use.
type Meter struct {
	Buckets Buckets
	// Scan visits the versions of [start, end). superseded is the revision of the key's next change, or 0.
	Scan func(start, end []byte, visit func(revision, superseded, bytes int64, tombstone bool)) error
	// Ready reports whether the replicas can be read for all of a span, and have resolved what it asks for.
	Ready func(*placementpb.HistorySpan) bool
	// Replacements changes whenever a snapshot or a removal begins to replace a replica's data.
	Replacements func() int64

	// reading is held for reading during a scan, and guards stopped.
	reading sync.RWMutex
	stopped bool
	// counted is kept only in the invariants build.
	counted sync.Map
}

// Start starts a task after whose end the data is not read any more.
func (m *Meter) Start(g *background.Group) {
	g.Go(func(t *background.Task) {
		t.Sleep(background.Forever)
		m.reading.Lock()
		defer m.reading.Unlock()
		m.stopped = true
	})
}

// Measure answers a request. It may read the disk, and waits for nothing else.
func (m *Meter) Measure(ctx context.Context, r *placementpb.MeasureHistoryRequest) *placementpb.MeasureHistoryResponse {
	resp, x := &placementpb.MeasureHistoryResponse{}, reading{meter: m, ctx: ctx, method: r.Method}
	for _, s := range r.Spans {
		resp.Spans = append(resp.Spans, x.answer(s))
	}
	return resp
}

// reading is the work on one request.
type reading struct {
	meter  *Meter
	ctx    context.Context
	method placementpb.MeasureHistoryRequest_Method
	rows   int
	// verified counts the versions that the invariants build has read beyond those.
	verified int64
}

func (x *reading) answer(s *placementpb.HistorySpan) *placementpb.SpanHistory {
	if x.rows >= rowsPerRequest && x.method != estimate {
		return &placementpb.SpanHistory{Deferred: true}
	}
	span, answer := rangepb.Span{Start: s.Start}, &placementpb.SpanHistory{}
	if len(s.End) > 0 {
		span.End = s.End
	}
	replacements := x.meter.Replacements()
	if span.IsEmpty() || x.method < lastChange || x.method > estimate || !x.meter.Ready(s) {
		return &placementpb.SpanHistory{Refused: true}
	}
	if invariants.Enabled {
		x.verifyBuckets(span, s, replacements)
	}
	var err error
	if buckets := x.meter.Buckets.In(span); x.method == lastChange {
		answer.LastChange, err = x.lastChange(buckets, s)
	} else {
		err = x.measure(buckets, s.Floor, answer)
	}
	if err != nil || x.meter.Replacements() != replacements {
		return &placementpb.SpanHistory{Refused: true}
	}
	return answer
}

// lastChange reads the buckets that can have a later change than it has found, and returns 0 for none
// above the floor. Those that have changed since the cut-off come last, because there may be many.
func (x *reading) lastChange(buckets []Bucket, s *placementpb.HistorySpan) (int64, error) {
	busy := func(b Bucket) bool { return b.Latest > s.Cutoff }
	rank := func(b Bucket) int64 {
		if busy(b) {
			return -1
		}
		return b.Latest
	}
	slices.SortStableFunc(buckets, func(a, b Bucket) int { return cmp.Compare(rank(b), rank(a)) })
	last, enough := s.Floor, max(s.Enough, s.Floor)
	for _, b := range buckets {
		if b.Memo != nil && (b.Latest <= last || busy(b) && last > enough) {
			continue
		}
		if err := x.scan(b.Span, func(revision, superseded, _ int64, _ bool) {
			for _, change := range [...]int64{revision, superseded} {
				if change <= s.Cutoff {
					last = max(last, change)
				}
			}
		}); err != nil {
			return 0, err
		}
	}
	if last == s.Floor {
		return 0, nil
	}
	return last, nil
}

// measure adds up the sizes of buckets, and reads only those that the method needs.
func (x *reading) measure(buckets []Bucket, floor int64, sum *placementpb.SpanHistory) error {
	var steps []step
	for _, b := range buckets {
		known, s := b.Memo != nil, b.remembered(floor)
		switch {
		case known && b.Garbage == 0:
			s = &sizes{live: b.Bytes}
		case x.method != estimate && known && b.Latest <= floor:
			continue
		case s != nil && (x.method != estimate || s.unfreed == 0):
		case x.method == bound && known:
			s = &sizes{history: min(b.Bytes, b.Garbage*b.Largest)}
		case x.method == estimate && known && x.rows >= rowsPerRequest:
			s = b.guess(floor)
		default:
			var err error
			if s, err = x.read(b, floor); err != nil {
				return err
			}
		}
		sum.LiveBytes, sum.HistoryBytes, sum.UnfreedBytes = sum.LiveBytes+s.live, sum.HistoryBytes+s.history, sum.UnfreedBytes+s.unfreed
		if x.method == exact {
			steps = append(steps, s.steps...)
		}
	}
	for _, s := range condense(steps) {
		sum.Steps = append(sum.Steps, &placementpb.HistoryStep{Revision: s.revision, Bytes: s.bytes})
	}
	return nil
}

// guess takes all versions of a bucket to have one size.
func (b *Bucket) guess(floor int64) *sizes {
	old := int64(float64(b.Bytes) * min(float64(b.Garbage)/float64(max(b.Versions, 1)), 1))
	if b.Latest <= floor {
		return &sizes{live: b.Bytes - old, unfreed: old}
	}
	return &sizes{live: b.Bytes - old, history: old}
}

// read scans a bucket, and remembers the result.
func (x *reading) read(b Bucket, floor int64) (*sizes, error) {
	s := &sizes{span: b.Span, latest: b.Latest, floor: floor}
	err := x.scan(b.Span, func(revision, superseded, bytes int64, tombstone bool) {
		freedAt := superseded
		if tombstone {
			freedAt = revision
		}
		switch {
		case freedAt == 0:
			s.live += bytes
		case freedAt > floor:
			s.history += bytes
			if s.steps = append(s.steps, step{freedAt, bytes}); len(s.steps) == maxLooseSteps {
				s.steps = condense(s.steps)
			}
		case !tombstone || revision < floor: // a tombstone at the floor stays, for a watch from there
			s.unfreed += bytes
		}
	})
	if s.steps = slices.Clone(condense(s.steps)); err == nil && b.Memo != nil {
		b.Memo.last.Store(s)
	}
	return s, err
}

func (x *reading) scan(span rangepb.Span, visit func(revision, superseded, bytes int64, tombstone bool)) error {
	x.meter.reading.RLock()
	defer x.meter.reading.RUnlock()
	if x.meter.stopped || x.ctx.Err() != nil {
		return context.Canceled
	}
	return x.meter.Scan(span.Start, span.End, func(revision, superseded, bytes int64, tombstone bool) {
		x.rows++
		visit(revision, superseded, bytes, tombstone)
	})
}
