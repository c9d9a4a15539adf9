package host

import (
	"context"
	"errors"
	"math"
	"slices"
	"testing"
	"time"

	"github.com/hawser-kv/hawser/internal/durable"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/range/replica"
)

// What a node leads is known while its workers stand still, as they do when its disk does,
// and who asks for more waits no longer than it wants to.
func TestLeadsWithoutAWorker(t *testing.T) {
	d := descriptor(1, "", "")
	d.Replicas = d.Replicas[1:2]
	r := newReceiver(t, d)
	r.Wake(1)
	r.run()
	r.Wake(1) // nobody takes it
	if led := r.Leads(); len(led) != 1 || led[0].RangeId != 1 || led[0].Term < 2 {
		t.Errorf("it leads %v", led)
	}
	ctx, cancel := context.WithTimeout(t.Context(), time.Millisecond)
	defer cancel()
	if info := r.Raft(ctx, 1); info != nil {
		t.Errorf("an answer from nobody: %v", info)
	}
}

// A range that is not here is stale to whoever reads it, before the engine is looked at,
// and nothing is noted as damaged.
func TestARangeThatIsNotHereIsNotServed(t *testing.T) {
	h := newHost(t)
	pieces := []rangepb.Piece{{RangeID: 9, Epoch: 1}}
	_, viewErr := h.View(math.MaxInt64, pieces)
	_, halfErr := h.HalfKey(pieces[0])
	for _, err := range []error{viewErr, halfErr, h.HashVersions(1, 0, pieces, &mvcc.Hasher{})} {
		re, ok := err.(*rangepb.Error)
		if !ok || re.Kind != rangepb.Unresolved || re.RangeID != 9 {
			t.Errorf("read of a range that is not here: %v", err)
		}
	}
	if ids, _ := h.Damaged.List(); len(ids) != 0 {
		t.Errorf("damaged: %v", ids)
	}
	if ids := h.Loaded(); len(ids) != 0 {
		t.Errorf("loaded: %v", ids)
	}
}

// Whatever damage keeps a replica from being loaded, the range counts as damaged, and reads
// hear of it at once: only then do they go to other nodes.
func TestReplicaThatCannotBeLoadedIsDamaged(t *testing.T) {
	for name, row := range map[string][]byte{
		"vote":      durable.GroupKey(2, durable.KindHardState),
		"log entry": durable.LogEntryKey(2, 2),
		"tombstone": durable.TombstoneKey(2),
	} {
		t.Run(name, func(t *testing.T) {
			r := newReceiver(t, descriptor(1, "", ""))
			must(t, r.engine.DB.Set(row, nil, nil))
			var before, after error
			r.Readers.Await(2, 1, 1, func(err error) {
				if before = err; !r.Damaged.Has(2) {
					t.Error("a read fails before the range counts as damaged")
				}
			})
			if r.votes(2, 2, 3, 7) {
				t.Error("it votes")
			}
			r.Readers.Await(2, 1, 1, func(err error) { after = err })
			viewed := r.Readers.Check(rangepb.Piece{RangeID: 2, Epoch: 1})
			for _, err := range []error{before, after, viewed} {
				if !errors.Is(err, replica.ErrFailed) {
					t.Errorf("a read hears %v", err)
				}
			}
			if ids, _ := r.Damaged.List(); !slices.Equal(ids, []uint64{2}) {
				t.Errorf("damaged: %v", ids)
			}
		})
	}
}

// A damaged range is noted once, told once to who knows it, and wakes who waits for
// another.
func TestDamagedRangesAreToldOnce(t *testing.T) {
	h := newHost(t)
	calls := 0
	h.cfg.Failed = func() { calls++ }
	_, changed := h.Damaged.List()
	h.failed(8)
	select {
	case <-changed:
	default:
		t.Error("who waits is not woken")
	}
	h.failed(2)
	h.failed(8)
	if ids, _ := h.Damaged.List(); len(ids) != 2 || ids[0] != 2 || ids[1] != 8 || !h.Damaged.Has(8) || h.Damaged.Has(3) {
		t.Errorf("damaged: %v", ids)
	}
	if calls != 3 {
		t.Errorf("%d calls", calls)
	}
	only := func(want uint64) func(uint64) bool { return func(id uint64) bool { return id == want } }
	if got := h.Damaged.Take(only(2)); len(got) != 1 || got[0] != 2 {
		t.Errorf("told of %v, want 2", got)
	}
	if got := h.Damaged.Take(only(2)); len(got) != 0 {
		t.Errorf("told again of %v", got)
	}
	if got := h.Damaged.Take(only(8)); len(got) != 1 || got[0] != 8 {
		t.Errorf("told of %v, want 8", got)
	}
}

// When a node dies, thousands of ranges that sleep must not wake to elect a leader.
func TestNodeThatIsGoneLoadsNoRange(t *testing.T) {
	h := newReceiver(t, descriptor(1, "", ""))
	h.NodeGone(2)
	h.NodeBack(2)
	if h.run(); len(h.Loaded()) > 0 || h.Store.Stats().Loads != 1 {
		t.Errorf("more than the meta group was loaded: %+v", h.Store.Stats())
	}
}

// A message that was lost loads no range: one that is not in memory has sent none.
func TestUnreachableReplicaLoadsNoRange(t *testing.T) {
	h := newHost(t)
	h.Unreachable(5, 2)
	if worked, err := h.Store.RunRound(0); worked || err != nil {
		t.Errorf("a round had work: %v, %v", worked, err)
	}
}
