package usage

import (
	"cmp"
	"context"
	"slices"

	"github.com/hawser-kv/hawser/internal/invariants"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// rowsPerRequest is the number of versions after which a request begins no further span, or estimates.
const rowsPerRequest = 512 << 10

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
	s := b.Memo.versions.Load()
	if s == nil || s.latest != b.Latest || s.floor != floor || !s.span.Equal(b.Span) {
		return nil
	}
	return s
}

// MeasureHistory answers questions about the versions of spans. It may read the disk, and waits for nothing else.
func (m *Meter) MeasureHistory(ctx context.Context, r *placementpb.MeasureHistoryRequest) (*placementpb.MeasureHistoryResponse, error) {
	if err := m.checkCluster(r.ClusterId); err != nil {
		return nil, err
	}
	resp, x := &placementpb.MeasureHistoryResponse{}, reading{meter: m, ctx: ctx, method: r.Method}
	for _, s := range r.Spans {
		resp.Spans = append(resp.Spans, x.answer(s))
	}
	return resp, nil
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
	answer := &placementpb.SpanHistory{}
	if x.method < lastChange || x.method > estimate || !x.meter.measure(s, func(span rangepb.Span) (err error) {
		if invariants.Enabled {
			x.verifyBuckets(span, s)
		}
		if x.method != lastChange {
			return x.measure(x.meter.Buckets.In(span), s.Floor, answer)
		}
		answer.LastChange, err = x.lastChange(x.meter.Buckets.In(span), s)
		return err
	}) {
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
		b.Memo.versions.Store(s)
	}
	return s, err
}

func (x *reading) scan(span rangepb.Span, visit func(revision, superseded, bytes int64, tombstone bool)) error {
	return x.meter.read(x.ctx, func() error {
		return x.meter.Scan(span.Start, span.End, func(revision, superseded, bytes int64, tombstone bool) {
			x.rows++
			visit(revision, superseded, bytes, tombstone)
		})
	})
}
