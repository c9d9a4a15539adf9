package recovery

import (
	"testing"

	"github.com/hawser-kv/hawser/internal/risk"
	"github.com/hawser-kv/hawser/placement/meta"
)

func TestDamagedReplicaNeedsConsentOnlyIfItIsAhead(t *testing.T) {
	for resolved, consent := range map[int64]bool{4: false, 5: false, 6: true} {
		cluster := meta.NewBootstrap(7, nil, nil)
		sound, damaged := survivorAt(t, 1, cluster, 5, cluster.Ranges...), survivorAt(t, 2, cluster, resolved, cluster.Ranges...)
		sound.Dir, damaged.Dir = "n1", "n2"
		damaged.replicas[0].unreadable = true
		e, err := gather([]*survivor{sound, damaged}, t.Errorf)
		check(t, err)
		p := &Plan{evidence: e}
		check(t, p.chooseRevision())
		if err := p.Check(); risk.Needs(err, risk.AllowLostWrites) != consent {
			t.Errorf("the damaged replica has resolved %d and the other 5, and the check says: %v", resolved, err)
		}
	}
}
