package replica_test

import (
	"errors"
	"testing"

	"github.com/hawser-kv/hawser/internal/durable"
	"github.com/hawser-kv/hawser/range/replica"
)

// reloadingRound is a round that allows nothing but Reload.
type reloadingRound struct {
	replica.Round
	reloaded bool
}

func (r *reloadingRound) Reload() { r.reloaded = true }

// A split may begin a replica just after New has found none. A Blank must not run its log, for
// it takes every entry for damage.
func TestBlankGivesWayToAReplicaThatHasJustBegun(t *testing.T) {
	n := &node{tb: t, id: 1, link: &instantLink{next: 2}}
	n.open()
	defer n.close()
	n.bootstrap(descriptor(1, "", "", 1, 1), 1)
	cfg := n.env()
	blank, err := replica.NewBlank(cfg, 1, 1)
	if err != nil {
		t.Fatal(err)
	}
	defer blank.Close(nil)
	round := &reloadingRound{}
	if blank.Flush(nil, round); !round.reloaded {
		t.Error("it stays")
	}

	if err := n.db.Delete(durable.GroupKey(1, durable.KindDescriptor), nil); err != nil {
		t.Fatal(err)
	}
	if _, err := replica.NewBlank(cfg, 1, 1); !errors.Is(err, replica.ErrCorrupt) {
		t.Errorf("a log without a descriptor: %v", err)
	}
}
