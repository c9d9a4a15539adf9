package recovery

import (
	"errors"
	"testing"

	"github.com/cockroachdb/pebble/v2"

	"github.com/hawser-kv/hawser/internal/risk"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/placement/meta"
)

// One range stopped at revision 5 and lacks revision 6. The other has moved its GC threshold on to 8.
func TestHistoryRemovedBesideAStoppedRangeNeedsConsent(t *testing.T) {
	for lastChange, consent := range map[int64]bool{9: true, 5: false} {
		cluster := meta.NewBootstrap(7, [][]byte{[]byte("m")}, nil)
		stopped, healthy := cluster.Ranges[0], cluster.Ranges[1]
		s := survivorAt(t, 1, cluster, 5, stopped, healthy)
		s.replicas[1].stages[0].resolved = lastChange
		db := s.DB.(*pebble.DB)
		b := db.NewBatch()
		check(t, errors.Join(mvcc.StageThresholds(b, db, mvcc.ThresholdsWithin(healthy.Start, nil, 8, 0), 0), b.Commit(pebble.NoSync)))
		s.Dir, s.cut = "n1", 9 // Without a stored cut, inactive ranges count as complete.
		e, err := gather([]*survivor{s}, t.Errorf)
		check(t, err)
		p := &Plan{evidence: e}
		check(t, p.chooseRevision())
		if err := p.Check(); p.Consistent != 5 || p.Newest < 8 || risk.Needs(err, risk.KeepNewest) != consent {
			t.Errorf("last change at %d: consistent up to %d of %d, and the check says: %v", lastChange, p.Consistent, p.Newest, err)
		}
	}
}
