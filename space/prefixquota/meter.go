package prefixquota

import (
	"bytes"
	"context"
	"sync"
	"sync/atomic"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/hawser-kv/hawser/background"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// Data is a node's replicas.
type Data interface {
	// Resolved returns the resolved revision of the replica, if it can be read for all of the span.
	Resolved(*placementpb.QuotaSpan) (revision int64, ok bool)
	// Replacements changes whenever a snapshot or a removal begins to replace a replica's data.
	Replacements() int64
	// ScanLive visits the keys of [start, end) in the newest state, until visit returns false.
	ScanLive(start, end []byte, visit func(*mvccpb.KeyValue) bool) error
}

// Meter measures the local parts of the prefixes that have quotas. It follows the applied events,
// so it reads only what was overwritten or deleted since. It is safe for concurrent use.
type Meter struct {
	// Sizes, if it is set before the first use, spares puts the wait for a long scan.
	Sizes interface {
		// UpperBound returns at least what is live in a span, with the events that the meter has got.
		// It reads nothing.
		UpperBound(rangepb.Span) (bytes, keys int64, ok bool)
	}

	data    Data
	tallies atomic.Pointer[tallies]
	// reading is held for reading during a scan, and guards stopped.
	reading sync.RWMutex
	stopped bool
}

// tallies has a tally for each quota of a policy. It is immutable, and nil without quotas.
type tallies struct {
	policy *placementpb.Policy
	all    []*tally
	feeds  *feeds
}

// feeds has, for each range, the revision up to which the tallies have its events. A replica
// publishes its resolved revision before it hands out the events.
type feeds struct {
	sync.Mutex
	upTo map[uint64]int64
}

// NewMeter returns a meter without quotas.
func NewMeter(data Data) *Meter { return &Meter{data: data} }

// Start starts a task after whose end the data is not read any more.
func (m *Meter) Start(g *background.Group) {
	g.Go(func(t *background.Task) {
		t.Sleep(background.Forever)
		m.reading.Lock()
		defer m.reading.Unlock()
		m.stopped = true
	})
}

// Cut takes the cuts of the sequencer, one at a time.
func (m *Meter) Cut(cut *placementpb.Cut) {
	if !cut.First && cut.Policy == nil {
		return
	}
	if len(cut.Policy.GetQuotas()) == 0 {
		m.tallies.Store(nil)
		return
	}
	old := m.tallies.Load()
	if old == nil {
		old = &tallies{feeds: &feeds{upTo: map[uint64]int64{}}}
	}
	next := &tallies{policy: cut.Policy, feeds: old.feeds}
	for _, q := range cut.Policy.Quotas {
		if at, found := old.policy.FindQuota(q.Prefix); found {
			next.all = append(next.all, old.all[at])
		} else {
			next.all = append(next.all, newTally())
		}
	}
	m.tallies.Store(next)
}

// Applied takes a chunk of a replica's feed, once its batch is committed.
func (m *Meter) Applied(c rangepb.FeedChunk, events []mvcc.Event) {
	t := m.tallies.Load()
	if t == nil {
		return
	}
	for i := range events {
		if e := &events[i]; e.Span {
			t.invalidate(rangepb.Span{Start: e.Kv.Key, End: e.SpanEnd})
		} else if at := t.policy.QuotaOf(e.Kv.Key); at >= 0 {
			t.all[at].apply(e)
		}
	}
	t.feeds.Lock()
	defer t.feeds.Unlock()
	if t.feeds.upTo[c.RangeID] != c.After { // a snapshot, a merge, or a new range
		t.invalidate(c.Span)
	}
	t.feeds.upTo[c.RangeID] = c.UpTo
}

func (t *tallies) invalidate(span rangepb.Span) {
	at, _ := t.policy.FindQuota(span.Start)
	if covering := t.policy.QuotaOf(span.Start); covering >= 0 {
		at = covering
	}
	for ; at < len(t.all) && (len(span.End) == 0 || bytes.Compare(t.policy.Quotas[at].Prefix, span.End) < 0); at++ {
		t.all[at].invalidate(span)
	}
}

// follows reports whether the tallies have the events of a range up to the revision that is asked for.
func (t *tallies) follows(s *placementpb.QuotaSpan, resolved int64) bool {
	t.feeds.Lock()
	defer t.feeds.Unlock()
	if _, known := t.feeds.upTo[s.RangeId]; !known {
		t.invalidate(rangepb.Span{Start: s.Start, End: s.End})
		t.feeds.upTo[s.RangeId] = resolved
	}
	return t.feeds.upTo[s.RangeId] >= s.Resolve
}

// Measure answers a request. It may read the disk, and waits for nothing else.
func (m *Meter) Measure(ctx context.Context, r *placementpb.MeasureSpansRequest) *placementpb.MeasureSpansResponse {
	resp := &placementpb.MeasureSpansResponse{}
	for _, s := range r.Spans {
		used, ok := m.measure(ctx, s)
		resp.Spans = append(resp.Spans, &placementpb.SpanUsage{Refused: !ok, Bytes: used.Bytes, Keys: used.Keys})
	}
	return resp
}

func (m *Meter) measure(ctx context.Context, s *placementpb.QuotaSpan) (Amount, bool) {
	t, span := m.tallies.Load(), rangepb.Span{Start: s.Start, End: s.End}
	if t == nil || t.policy.QuotaOf(s.Start) < 0 || span.IsEmpty() {
		return Amount{}, false // the cut with the quota is on its way
	}
	replacements := m.data.Replacements()
	if resolved, ok := m.data.Resolved(s); !ok || resolved < s.Resolve || !t.follows(s, resolved) {
		return Amount{}, false
	}
	y := t.all[t.policy.QuotaOf(s.Start)]
	used, err := m.sum(ctx, y, s)
	if m.data.Replacements() != replacements {
		y.invalidate(span)
		return Amount{}, false
	}
	return used, err == nil
}

// untilStopped fails the scans of a Meter that has stopped.
type untilStopped struct {
	Data
	m *Meter
}

func (u untilStopped) ScanLive(start, end []byte, visit func(*mvccpb.KeyValue) bool) error {
	u.m.reading.RLock()
	defer u.m.reading.RUnlock()
	if u.m.stopped {
		return context.Canceled
	}
	return u.Data.ScanLive(start, end, visit)
}
