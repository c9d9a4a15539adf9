package prefixquota

import (
	"context"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/hawser-kv/hawser/internal/process/invariants"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// sum returns the totals of a span, or an upper bound unless it must be exact. It scans in slices, so that a
// long exact measurement does not hold up the others, and so that a bound ends it once there is one.
func (m *Meter) sum(ctx context.Context, y *tally, s *placementpb.QuotaSpan) (sum Amount, _ error) {
	data := untilStopped{m.data, m}
	for rest := (rangepb.Span{Start: s.Start, End: s.End}); ; {
		part, next, err := y.measure(ctx, data, rest, s.Exact)
		sum = sum.plus(part)
		if err != nil || next == nil {
			return sum, err
		}
		rest.Start = next
		if s.Exact || m.Sizes == nil {
			continue
		}
		bytes, keys, ok := m.Sizes.UpperBound(rest)
		bound := Amount{bytes, keys}
		if !ok || bound.cost() <= sliceChunks*chunkCost {
			continue
		}
		if invariants.Enabled {
			checkBound(data, rest, s.Resolve, bound)
		}
		return sum.plus(bound), nil
	}
}

// checkBound compares a bound with the keys that have not changed since a revision that it covers.
func checkBound(data Data, span rangepb.Span, revision int64, bound Amount) {
	var live Amount
	_ = data.ScanLive(span.Start, span.End, func(kv *mvccpb.KeyValue) bool { // Fewer keys only weaken the check.
		if kv.ModRevision <= revision {
			live = live.plus(Amount{int64(len(kv.Key) + len(kv.Value)), 1})
		}
		return true
	})
	if live.Bytes > bound.Bytes || live.Keys > bound.Keys {
		invariants.Failf("%v holds %v, above its upper bound of %v", span, live, bound)
	}
}
