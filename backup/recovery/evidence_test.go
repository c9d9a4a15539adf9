package recovery

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/hawser-kv/hawser/internal/durable"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/placement/auth"
	"github.com/hawser-kv/hawser/placement/meta"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/range/raftlog"
	"github.com/hawser-kv/hawser/range/replica"
)

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// survivorAt returns one of five members, with replicas that have resolved a revision.
func survivorAt(t *testing.T, nodeID uint64, cluster *placementpb.Bootstrap, revision int64, held ...*rangepb.RangeDescriptor) *survivor {
	return survivorWith(t, nodeID, cluster, &meta.Restored{Revision: revision, Auth: auth.New()}, held...)
}

func survivorWith(t *testing.T, nodeID uint64, cluster *placementpb.Bootstrap, state *meta.Restored, held ...*rangepb.RangeDescriptor) *survivor {
	db, err := pebble.Open("", mvcc.EngineOptions(vfs.NewMem()))
	check(t, err)
	t.Cleanup(func() { check(t, db.Close()) })
	b := db.NewBatch()
	check(t, raftlog.Bootstrap(db, b, durable.MetaGroupID, []uint64{1, 2, 3, 4, 5}, nil))
	check(t, meta.StageRestored(b, cluster, state))
	check(t, b.Commit(pebble.NoSync))
	s := &survivor{Survivor: Survivor{NodeID: nodeID, DB: db}}
	for _, d := range held {
		s.replicas = append(s.replicas, &heldReplica{on: s, applied: d, stages: []stage{{desc: d, resolved: state.Revision}}})
	}
	return s
}

// A log has a merge, a put to the merged keys and a put to its own. The first put is recovered
// only if the same survivor can supply the rest of the merged keys.
func TestWritesAfterAMergeNeedTheMergedReplica(t *testing.T) {
	const merged = 10
	put := func(key string) []byte {
		return mvcc.AppendEffects(nil, []mvcc.Effect{{Key: []byte(key), Version: 1}})
	}
	for right, want := range map[string]int64{"intact": merged + 2, "skipped": merged, "unreadable": merged} {
		cluster := meta.NewBootstrap(7, [][]byte{[]byte("m")}, nil)
		x, y := cluster.Ranges[0], cluster.Ranges[1]
		a, b := survivorAt(t, 1, cluster, merged-1, x, y), survivorAt(t, 2, cluster, merged-1, y)
		if a.replicas[1].unreadable = right == "unreadable"; right == "skipped" {
			a.replicas = a.replicas[:1]
		}
		both := placementpb.MergedDescriptor(x, y)
		for _, c := range []replica.LoggedCommand{
			{Epoch: x.Epoch, Revision: merged, Effects: put("a")},
			{Epoch: x.Epoch, Revision: merged, Becomes: both},
			{Epoch: both.Epoch, Revision: merged + 1, Effects: put("y")},
			{Epoch: both.Epoch, Revision: merged + 2, Effects: put("b")},
		} {
			check(t, a.replicas[0].take(&c, false))
		}
		e, err := gather([]*survivor{a, b}, t.Errorf)
		check(t, err)
		if end, proven, err := e.prefix(); end != want || proven != want || err != nil {
			t.Errorf("right replica %s: the prefix ends at %d and is proven to %d, want %d (%v)", right, end, proven, want, err)
		}
	}
}

// interruptingExciser ends a rebuild of the revision index once the old index is gone.
type interruptingExciser struct{ db *pebble.DB }

var errInterrupted = errors.New("interrupted")

func (interruptingExciser) CheckExcise(_, _ []byte) error { return nil }

func (x interruptingExciser) Excise(lower, upper []byte) error {
	return errors.Join(x.db.Excise(context.Background(), pebble.KeyRange{Start: lower, End: upper}), errInterrupted)
}

// The survivor has applied a transaction at revision 5, and has passed revision 6 without one.
func TestInterruptedIndexRebuildIsReportedAndVoidsNothing(t *testing.T) {
	cluster := meta.NewBootstrap(7, nil, nil)
	held := survivorAt(t, 1, cluster, 9, cluster.Ranges[0])
	db, effects := held.DB.(*pebble.DB), []mvcc.Effect{{Key: []byte("a"), Version: 1}}
	store, err := mvcc.Open(db, mvcc.NoHost, mvcc.Options{})
	check(t, err)
	b := db.NewBatch()
	check(t, errors.Join(store.Apply(b, 5, effects), b.Commit(pebble.NoSync)))
	if err := mvcc.RebuildIndex(db, interruptingExciser{db}); !errors.Is(err, errInterrupted) {
		t.Fatal(err)
	}
	var warnings []string
	warn := func(format string, args ...any) { warnings = append(warnings, fmt.Sprintf(format, args...)) }
	s, err := readSurvivor(held.Survivor, warn)
	check(t, err)
	s.replicas, held.replicas[0].on = held.replicas, s
	e, err := gather([]*survivor{s}, warn)
	check(t, err)
	if len(warnings) != 1 || !strings.Contains(warnings[0], "revision index") {
		t.Errorf("warnings: %q", warnings)
	}
	for revision, want := range map[int64]bool{5: false, 6: true} {
		txn := &placementpb.Transaction{Revision: revision, Participants: []*placementpb.Participant{{RangeId: 1, Effects: mvcc.AppendEffects(nil, effects)}}}
		if void, err := e.isVoid(txn); void != want || err != nil {
			t.Errorf("revision %d: void %t (%v), want %t", revision, void, err, want)
		}
	}
}
