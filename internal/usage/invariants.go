package usage

import (
	"context"
	"math"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/hawser-kv/hawser/internal/invariants"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// verifiedVersions is how many versions the checks of one request read.
const verifiedVersions = 8192

// verifyLive compares a result with the keys that have not changed since the revision that it covers.
func (m *Meter) verifyLive(ctx context.Context, s *placementpb.QuotaSpan, used Amount) error {
	replacements, live := m.Replacements(), Amount{}
	err := m.readAt(ctx, math.MaxInt64, func(view mvcc.View) error {
		return view.Scan(s.Start, spanOf(s).End, mvcc.ScanOptions{}, func(kv *mvccpb.KeyValue) (bool, error) {
			if kv.ModRevision <= s.Resolve {
				live = live.Plus(Amount{int64(len(kv.Key) + len(kv.Value)), 1})
			}
			return live.Keys < verifiedVersions, nil
		})
	})
	if err == nil && live.Max(used) != used && m.Replacements() == replacements && m.ready(s) {
		invariants.Failf("%v holds %v, above its measurement of %v", spanOf(s), live, used)
	}
	return err
}

// verifyBuckets compares what lets a measurement skip a bucket with the bucket's versions. Bytes are
// not compared, because the estimate for a value changes when it moves to a blob file.
func (x *reading) verifyBuckets(span rangepb.Span, s *placementpb.HistorySpan) {
	upTo, replacements := s.Resolve, x.meter.Replacements()
	if upTo <= s.Floor {
		return
	}
	for _, b := range x.meter.Buckets.In(span) {
		if b.Memo == nil || x.verified+b.Versions > verifiedVersions {
			continue
		}
		remembered := b.remembered(s.Floor)
		var changed, freed int64
		plain := reading{meter: x.meter, ctx: x.ctx}
		err := plain.scan(b.Span, func(revision, superseded, _ int64, tombstone bool) {
			if s.Floor < revision && revision <= upTo {
				changed = max(changed, revision)
			}
			if s.Floor < superseded && superseded <= upTo && !tombstone {
				freed = max(freed, superseded)
			}
		})
		x.verified += int64(plain.rows)
		if err != nil || x.meter.Replacements() != replacements || !x.meter.ready(s) {
			return
		}
		if b.Latest < max(changed, freed) || b.Garbage == 0 && freed > 0 {
			invariants.Failf("buckets: %v has its last change at %d and %d old versions; a scan finds a change at %d, and a version superseded at %d",
				b.Span, b.Latest, b.Garbage, changed, freed)
		}
		if remembered != nil && (remembered.latest < changed || remembered.lastStep() < freed) {
			invariants.Failf("buckets: %v is remembered as of %d, with history up to %d; a scan finds a change at %d, and a version superseded at %d",
				b.Span, remembered.latest, remembered.lastStep(), changed, freed)
		}
	}
}

// lastStep returns the revision at which a compaction frees all of the history, or 0 if there is none.
func (s *sizes) lastStep() int64 {
	if len(s.steps) == 0 {
		return 0
	}
	return s.steps[len(s.steps)-1].revision
}
