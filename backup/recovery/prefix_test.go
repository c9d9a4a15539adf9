package recovery

import (
	"slices"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/hawser-kv/hawser/internal/durable"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/placement/meta"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/range/raftlog"
	"github.com/hawser-kv/hawser/range/replica"
)

func putOf(key string) []byte {
	return mvcc.AppendEffects(nil, []mvcc.Effect{{Key: []byte(key), Version: 1}})
}

// appendToMetaLog adds unapplied entries.
func appendToMetaLog(t *testing.T, s *survivor, commands ...*placementpb.MetaCommand) {
	log, err := raftlog.Load(s.DB, durable.MetaGroupID)
	check(t, err)
	index, term := lastPosition(log)
	b := s.DB.(*pebble.DB).NewBatch()
	for _, c := range commands {
		index, c.Epoch = index+1, term
		at := index
		check(t, log.Append(b, []*raftpb.Entry{{Index: &at, Term: &term, Data: meta.EncodeCommand(c)}}))
	}
	check(t, b.Commit(pebble.NoSync))
}

// The range's log lacks a transaction that the meta log has. A split or a merge that follows it has
// the same range and revision.
func TestProvenTransactionIsKeptBesideASplitOrMerge(t *testing.T) {
	const (
		before   = 10
		txnIndex = raftlog.InitialIndex + 4
	)
	type command = placementpb.MetaCommand
	cluster := meta.NewBootstrap(7, [][]byte{[]byte("m")}, nil)
	x, y := cluster.Ranges[0], cluster.Ranges[1]
	for shape, txn := range map[string]*placementpb.Transaction{
		"one revision": {Revision: before + 1, Participants: []*placementpb.Participant{{RangeId: x.RangeId, Epoch: x.Epoch,
			Effects: mvcc.AppendEffects(nil, []mvcc.Effect{{Key: []byte("a"), Version: 1}, {Key: []byte("g"), Sub: 1, Version: 1}})}}},
		"two revisions": {Revision: before + 2, Participants: []*placementpb.Participant{{RangeId: x.RangeId, Epoch: x.Epoch,
			Steps: []*placementpb.Step{{Revision: before + 1, Effects: putOf("a")}, {Revision: before + 2, Effects: putOf("g")}}}}},
	} {
		for change, next := range map[string]*command{
			"split": {Command: &placementpb.MetaCommand_Split{Split: &placementpb.Split{Revision: txn.Revision,
				Left:  &rangepb.RangeDescriptor{RangeId: x.RangeId, Epoch: x.Epoch + 1, End: []byte("f")},
				Right: &rangepb.RangeDescriptor{RangeId: 3, Epoch: x.Epoch + 1, Start: []byte("f"), End: x.End}}}},
			"merge": {Command: &placementpb.MetaCommand_Merge{Merge: &placementpb.Merge{Revision: txn.Revision,
				Merged: placementpb.MergedDescriptor(x, y), Right: y}}},
		} {
			for _, reported := range []bool{false, true} {
				s := survivorAt(t, 1, cluster, before, x, y)
				commands := []*command{
					{Command: &placementpb.MetaCommand_ClusterVersion{ClusterVersion: &placementpb.ClusterVersion{
						Version: uint32(placementpb.MinVersion), TokenSecret: make([]byte, placementpb.TokenSecretBytes)}}},
					{Command: &placementpb.MetaCommand_RaiseBound{RaiseBound: &placementpb.RaiseBound{Bound: 100}}},
					{Command: &placementpb.MetaCommand_Activate{Activate: &placementpb.Activate{RangeIds: []uint64{x.RangeId}}}},
					{Command: &placementpb.MetaCommand_Transaction{Transaction: txn}},
					next,
				}
				if reported {
					commands = append(commands, &command{Command: &placementpb.MetaCommand_Reported{
						Reported: &placementpb.Reported{RangeId: x.RangeId, MetaIndex: txnIndex}}})
				}
				appendToMetaLog(t, s, commands...)
				e, err := gather([]*survivor{s}, t.Errorf)
				check(t, err)
				_, proven, err := e.prefix()
				check(t, err)
				var got []string
				for _, p := range e.pieces {
					err := e.scan(t.Context(), p, proven, func(int64) {}, func(v *mvcc.Version) error {
						got = append(got, string(v.Key))
						return nil
					})
					check(t, err)
				}
				if proven != txn.Revision || !slices.Equal(got, []string{"a", "g"}) {
					t.Errorf("%s, %s, reported %t: revision %d is proven with keys %q, want %d with a and g",
						shape, change, reported, proven, got, txn.Revision)
				}
			}
		}
	}
}

// One survivor has applied a write and then a split, and its log retains both. The other has neither.
// The write is proven only if a replica that has it is the source of its keys.
func TestWritesBeforeASplitNeedTheReplicaOfTheirKeys(t *testing.T) {
	const written = 10
	cluster := meta.NewBootstrap(7, [][]byte{[]byte("m")}, nil)
	x, y := cluster.Ranges[0], cluster.Ranges[1]
	both := &rangepb.RangeDescriptor{RangeId: x.RangeId, Epoch: x.Epoch}
	x.Epoch++
	put := func(key string) mvcc.Effect { return mvcc.Effect{Key: []byte(key), Version: 1} }
	deletion := func(start string, end []byte) mvcc.Effect {
		return mvcc.Effect{Key: []byte(start), End: end, Tombstone: true, Count: 1}
	}
	for name, c := range map[string]struct {
		effects    []mvcc.Effect
		needsRight bool
	}{
		"put on the left":          {[]mvcc.Effect{put("a")}, false},
		"put on the boundary":      {[]mvcc.Effect{put("m")}, true},
		"puts on both sides":       {[]mvcc.Effect{put("y"), put("a")}, true},
		"deletion to the boundary": {[]mvcc.Effect{deletion("a", []byte("m"))}, false},
		"deletion across":          {[]mvcc.Effect{deletion("a", []byte("n"))}, true},
		"deletion to the end":      {[]mvcc.Effect{deletion("b", nil), put("a")}, true},
	} {
		for _, right := range []string{"intact", "moved away", "unreadable"} {
			a, b := survivorAt(t, 1, cluster, written, x, y), survivorAt(t, 2, cluster, written-1, both)
			if a.replicas[1].unreadable = right == "unreadable"; right == "moved away" {
				a.replicas = a.replicas[:1]
			}
			write := &replica.LoggedCommand{Epoch: both.Epoch, Revision: written, Effects: mvcc.AppendEffects(nil, c.effects)}
			check(t, a.replicas[0].take(write, true))
			e, err := gather([]*survivor{a, b}, t.Errorf)
			check(t, err)
			want := int64(written)
			if c.needsRight && right != "intact" {
				want--
			}
			if end, proven, err := e.prefix(); end != want || proven != want || err != nil {
				t.Errorf("%s, right replica %s: the prefix ends at %d and is proven to %d, want %d (%v)", name, right, end, proven, want, err)
			}
		}
	}
}
