package usage

import (
	"bytes"
	"context"
	"math"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/hawser-kv/hawser/internal/invariants"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// sliceCost is the cost after which a scan outside the known buckets asks for them again. It takes some tens of
// milliseconds. A key costs keyCost more than its size.
const sliceCost, keyCost = 8 << 20, 256

// Amount is a number of live keys, and the size of those keys and their values.
type Amount struct{ Bytes, Keys int64 }

// Plus returns a + b.
func (a Amount) Plus(b Amount) Amount { return Amount{a.Bytes + b.Bytes, a.Keys + b.Keys} }

// Minus returns a - b.
func (a Amount) Minus(b Amount) Amount { return Amount{a.Bytes - b.Bytes, a.Keys - b.Keys} }

// Max returns the larger number of bytes, and that of keys.
func (a Amount) Max(b Amount) Amount { return Amount{max(a.Bytes, b.Bytes), max(a.Keys, b.Keys)} }

// Written sums the events that a bucket has taken. Only the difference of two has a meaning.
type Written struct {
	// added has the size of each put, and a key for each creation.
	added Amount
	// removals counts those of the events that overwrite or delete, and so lack the old size.
	events, removals int64
	// revision is that of the last event.
	revision int64
}

// Add takes an event.
func (w *Written) Add(e *mvcc.Event) {
	w.events, w.revision = w.events+1, e.Revision
	if e.Span || e.Delete {
		w.removals++
		return
	}
	if w.added.Bytes += int64(len(e.Kv.Key) + len(e.Kv.Value)); e.Origin.Creates(e.Kv.Version) {
		w.added.Keys++
	} else {
		w.removals++
	}
}

// liveScan is the result of a scan of live keys. It is immutable.
type liveScan struct {
	span rangepb.Span
	Amount
	// newest is the newest revision that it saw. written is that of the bucket before it began.
	newest  int64
	written Written
}

// knownLive returns at least what is live in a bucket, or with exact just that, if it needs no scan.
func (b *Bucket) knownLive(exact bool) (_ Amount, ok bool) {
	if b.Memo == nil {
		return Amount{}, false
	}
	s := b.Memo.live.Load()
	if s == nil || !s.span.Equal(b.Span) {
		return Amount{b.MostBytes, b.Versions}, !exact && b.MostBytes >= 0
	}
	if b.Written.events <= s.written.events { // A concurrent request may have scanned later.
		return s.Amount, true
	}
	// A scan that was ahead of the events may have seen some of those that were added since.
	precise := b.Written.removals == s.written.removals && s.newest <= s.written.revision
	return s.Plus(b.Written.added.Minus(s.written.added)), precise || !exact
}

// MeasureSpans returns the live data of spans. It may read the disk, and waits for nothing else.
func (m *Meter) MeasureSpans(ctx context.Context, r *placementpb.MeasureSpansRequest) (*placementpb.MeasureSpansResponse, error) {
	if err := m.checkCluster(r.ClusterId); err != nil {
		return nil, err
	}
	resp := &placementpb.MeasureSpansResponse{}
	for _, s := range r.Spans {
		var used Amount
		ok := m.measure(s, func(span rangepb.Span) (err error) {
			if used, err = m.sumLive(ctx, span, s.Exact); invariants.Enabled && err == nil {
				return m.verifyLive(ctx, s, used)
			}
			return err
		})
		resp.Spans = append(resp.Spans, &placementpb.SpanUsage{Refused: !ok, Bytes: used.Bytes, Keys: used.Keys})
	}
	return resp, nil
}

// sumLive returns what is live in a span, or an upper bound unless it must be exact. Where the buckets are not
// known yet, as after a start, it scans in slices, so that it can use them as soon as they are.
func (m *Meter) sumLive(ctx context.Context, span rangepb.Span, exact bool) (sum Amount, _ error) {
	for buckets := m.Buckets.In(span); len(buckets) > 0; {
		b := buckets[0]
		buckets = buckets[1:]
		if known, ok := b.knownLive(exact); ok {
			sum = sum.Plus(known)
			continue
		}
		s, rest, err := m.scanLive(ctx, b)
		if err != nil {
			return Amount{}, err
		}
		if sum = sum.Plus(s.Amount); b.Memo != nil {
			b.Memo.live.Store(s)
		} else if rest != nil || len(buckets) > 0 {
			if span.Start = rest; rest == nil {
				span.Start = b.Span.End
			}
			buckets = m.Buckets.In(span)
		}
	}
	return sum, nil
}

// scanLive counts the live keys of a bucket. Without a Memo it may stop early, at the key rest.
func (m *Meter) scanLive(ctx context.Context, b Bucket) (s *liveScan, rest []byte, err error) {
	s = &liveScan{span: b.Span, written: b.Written}
	err = m.readAt(ctx, math.MaxInt64, func(view mvcc.View) error {
		return view.Scan(b.Span.Start, b.Span.End, mvcc.ScanOptions{}, func(kv *mvccpb.KeyValue) (bool, error) {
			if b.Memo == nil && s.Bytes+keyCost*s.Keys >= sliceCost {
				rest = bytes.Clone(kv.Key)
				return false, nil
			}
			s.Amount, s.newest = s.Plus(Amount{int64(len(kv.Key) + len(kv.Value)), 1}), max(s.newest, kv.ModRevision)
			return true, nil
		})
	})
	return s, rest, err
}
