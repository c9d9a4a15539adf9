package recovery

import (
	"slices"
	"testing"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/placement/meta"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/range/replica"
)

// Three of five members survive. The directory has a split or a merge that no log has yet, and
// another range has a write after a gap in the revisions.
func TestMajorityKeepsWritesBesideAPendingSplitOrMerge(t *testing.T) {
	const idle, written = 10, 50
	var voters []*rangepb.Replica
	var nodes []*placementpb.Node
	for id := uint64(1); id <= 5; id++ {
		voters, nodes = append(voters, &rangepb.Replica{NodeId: id, ReplicaId: id}), append(nodes, &placementpb.Node{NodeId: id})
	}
	old := func(id uint64, start, end string) *rangepb.RangeDescriptor {
		return &rangepb.RangeDescriptor{RangeId: id, Epoch: 9, Start: []byte(start), End: []byte(end), Replicas: voters}
	}
	for change, held := range map[string][]*rangepb.RangeDescriptor{
		"split": {old(2, "c", "")},
		"merge": {old(2, "c", "f"), old(8, "f", "m"), old(3, "m", "")},
	} {
		for name, c := range map[string]struct {
			alter func(*survivor)
			want  int64
		}{
			"intact":           {func(*survivor) {}, written},
			"unreadable":       {func(s *survivor) { s.replicas[1].unreadable = true }, idle},
			"damaged":          {func(s *survivor) { s.lacksReplicas = true }, idle},
			"missing":          {func(s *survivor) { s.replicas = append(s.replicas[:1], s.replicas[2:]...) }, idle},
			"changes replicas": {func(s *survivor) { s.replicas[1].changesReplicas = true }, idle},
			"other voters": {func(s *survivor) {
				d := s.replicas[1].applied
				s.replicas[1].applied = &rangepb.RangeDescriptor{RangeId: d.RangeId, Epoch: d.Epoch, Start: d.Start, End: d.End, Replicas: voters[:3]}
			}, idle},
		} {
			cluster := meta.NewBootstrap(7, [][]byte{[]byte("c"), []byte("m")}, voters)
			cluster.Nodes = nodes
			first := cluster.Ranges[0]
			var survivors []*survivor
			for id := uint64(1); id <= 3; id++ {
				s := survivorAt(t, id, cluster, idle, append([]*rangepb.RangeDescriptor{first}, held...)...)
				put := mvcc.AppendEffects(nil, []mvcc.Effect{{Key: []byte("a"), Version: 1}})
				check(t, s.replicas[0].take(&replica.LoggedCommand{Epoch: first.Epoch, Revision: written, Effects: put}, false))
				survivors = append(survivors, s)
			}
			c.alter(survivors[2])
			e, err := gather(survivors, t.Errorf)
			check(t, err)
			if _, proven, err := e.prefix(); proven != c.want || err != nil {
				t.Errorf("%s, third survivor %s: proven to %d, want %d (%v)", change, name, proven, c.want, err)
			}
		}
	}
}

func TestVoterThatAwaitsASnapshotCountsForAMajority(t *testing.T) {
	const idle, written = 10, 50
	var voters []*rangepb.Replica
	var nodes []*placementpb.Node
	for id := uint64(1); id <= 5; id++ {
		voters, nodes = append(voters, &rangepb.Replica{NodeId: id, ReplicaId: id}), append(nodes, &placementpb.Node{NodeId: id})
	}
	for name, c := range map[string]struct {
		keeps   int
		damaged bool
		want    int64
	}{"awaits a snapshot": {1, false, written}, "is damaged": {1, true, idle}, "is empty": {0, false, idle}} {
		cluster := meta.NewBootstrap(7, [][]byte{[]byte("c")}, voters)
		cluster.Nodes = nodes
		var survivors []*survivor
		for id := uint64(1); id <= 3; id++ {
			s := survivorAt(t, id, cluster, idle, cluster.Ranges...)
			put := mvcc.AppendEffects(nil, []mvcc.Effect{{Key: []byte("a"), Version: 1}})
			check(t, s.replicas[0].take(&replica.LoggedCommand{Epoch: cluster.Ranges[0].Epoch, Revision: written, Effects: put}, false))
			survivors = append(survivors, s)
		}
		survivors[2].replicas, survivors[2].lacksReplicas = survivors[2].replicas[:c.keeps], c.damaged
		e, err := gather(survivors, t.Errorf)
		check(t, err)
		if _, proven, err := e.prefix(); proven != c.want || err != nil {
			t.Errorf("the third survivor %s: proven to %d, want %d (%v)", name, proven, c.want, err)
		}
	}
}

// threeVoters returns a cluster of one range, and survivors that have applied it up to a revision.
func threeVoters(t *testing.T, resolved int64) (*rangepb.RangeDescriptor, []*survivor) {
	voters := []*rangepb.Replica{{NodeId: 1, ReplicaId: 1}, {NodeId: 2, ReplicaId: 2}, {NodeId: 3, ReplicaId: 3}}
	cluster := meta.NewBootstrap(7, [][]byte{[]byte("m")}, voters)
	cluster.Nodes = []*placementpb.Node{{NodeId: 1}, {NodeId: 2}, {NodeId: 3}}
	var survivors []*survivor
	for id := uint64(1); id <= 3; id++ {
		survivors = append(survivors, survivorAt(t, id, cluster, resolved, cluster.Ranges...))
	}
	return cluster.Ranges[0], survivors
}

// A deposed leader has registered with a new sequencer, so its log ends with a Resolve that is above its
// successor's writes and will never commit.
func TestDeposedLeadersResolveHidesNoWrite(t *testing.T) {
	const common, written, resolve = 10, 11, 50
	d, survivors := threeVoters(t, common)
	deposed, successor := survivors[0].replicas[0], survivors[1].replicas[0]
	deposed.lastTerm, successor.lastTerm = 2, 3
	survivors[0].replicas[1].stages[0].resolved = resolve
	check(t, deposed.take(&replica.LoggedCommand{Epoch: d.Epoch, Revision: resolve}, false))
	put := mvcc.AppendEffects(nil, []mvcc.Effect{{Key: []byte("a"), Version: 1}})
	check(t, successor.take(&replica.LoggedCommand{Epoch: d.Epoch, Revision: written, Effects: put}, false))

	e, err := gather(survivors[:2], t.Errorf)
	check(t, err)
	if _, proven, err := e.prefix(); e.pieces[0].source != successor || proven < written || err != nil {
		t.Errorf("a majority takes the log of node %d, and proves revision %d (%v)", e.pieces[0].source.on.NodeID, proven, err)
	}
	e, err = gather(survivors[:1], t.Errorf)
	check(t, err)
	if end, _, err := e.prefix(); end != common || err != nil {
		t.Errorf("the deposed leader alone keeps revision %d, want %d (%v)", end, common, err)
	}
}

// An idle range changes its replicas, and another has a write after a gap in the revisions.
func TestMajorityKeepsWritesBesideAChangeOfReplicas(t *testing.T) {
	const idle, written = 10, 50
	d, survivors := threeVoters(t, idle)
	for _, s := range survivors {
		put := mvcc.AppendEffects(nil, []mvcc.Effect{{Key: []byte("a"), Version: 1}})
		check(t, s.replicas[0].take(&replica.LoggedCommand{Epoch: d.Epoch, Revision: written, Effects: put}, false))
		s.replicas[1].changesReplicas = true
	}
	for lost, want := range []int64{written, written, idle} {
		if lost > 0 {
			survivors[lost].replicas[1].unreadable = true
		}
		e, err := gather(survivors, t.Errorf)
		check(t, err)
		if _, proven, err := e.prefix(); proven != want || err != nil {
			t.Errorf("without %d of its voters, revision %d is proven, want %d (%v)", lost, proven, want, err)
		}
	}
}

// One voter is a step ahead of the directory, one has no data of the range yet, and one is unreadable.
func TestVoterThatAwaitsASnapshotCountsBesideAChangeOfReplicas(t *testing.T) {
	const idle, written = 10, 50
	d, survivors := threeVoters(t, idle)
	for _, s := range survivors {
		put := mvcc.AppendEffects(nil, []mvcc.Effect{{Key: []byte("a"), Version: 1}})
		check(t, s.replicas[0].take(&replica.LoggedCommand{Epoch: d.Epoch, Revision: written, Effects: put}, false))
	}
	changing := survivors[0].replicas[1]
	changing.changesReplicas = true
	changing.applied.ReplicaSetVersion++
	survivors[1].replicas = survivors[1].replicas[:1]
	survivors[2].replicas[1].unreadable = true
	e, err := gather(survivors, t.Errorf)
	check(t, err)
	if _, proven, err := e.prefix(); proven != written || err != nil {
		t.Errorf("revision %d is proven, want %d (%v)", proven, written, err)
	}
}

// The new sequencer also gives a deposed leader the decided entries, which it appends before its Resolve.
func TestDeposedLeadersDecidedEntriesHideNoWrite(t *testing.T) {
	const common, decided, resolve, term = 10, 12, 50, 2
	put := mvcc.AppendEffects(nil, []mvcc.Effect{{Key: []byte("a"), Version: 1}})
	txn, write := replica.LoggedCommand{Revision: decided, Effects: put, MetaIndex: 1}, replica.LoggedCommand{Revision: resolve, Effects: put}
	split := replica.LoggedCommand{Revision: decided, Becomes: &rangepb.RangeDescriptor{End: []byte("f")}}
	for name, c := range map[string]struct {
		tail      []replica.LoggedCommand
		latchTerm uint64
		want      int64
	}{
		"a transaction of its term":          {[]replica.LoggedCommand{txn}, term, decided},
		"a transaction of a later term":      {[]replica.LoggedCommand{txn}, term + 1, common},
		"a split and Resolve":                {[]replica.LoggedCommand{split, {Revision: decided}}, term, common},
		"a transaction, Resolve and a write": {[]replica.LoggedCommand{txn, {Revision: decided}, write}, term, common},
		"a transaction and a write":          {[]replica.LoggedCommand{txn, write}, term + 1, resolve},
	} {
		d, survivors := threeVoters(t, common)
		split.Becomes.RangeId, split.Becomes.Epoch = d.RangeId, d.Epoch+1
		survivors[0].replicas[1].stages[0].resolved = resolve
		r := survivors[0].replicas[0]
		r.lastTerm = term
		for _, command := range c.tail {
			command.Epoch = r.stages[len(r.stages)-1].desc.Epoch
			check(t, r.take(&command, false))
		}
		e, err := gather(survivors[:1], t.Errorf)
		check(t, err)
		e.meta.txns = []*placementpb.Transaction{{Participants: []*placementpb.Participant{{RangeId: d.RangeId, Term: c.latchTerm}}}}
		e.doubtDeposedSources()
		if _, proven, err := e.prefix(); proven != c.want || err != nil {
			t.Errorf("a log that ends with %s proves revision %d, want %d (%v)", name, proven, c.want, err)
		}
	}
}

// A deposed leader has appended a split without the writes before it. The right half has them, in an
// earlier term of its own.
func TestRightHalfIsPreferredToADeposedLeadersCopy(t *testing.T) {
	const common, split = 10, 12
	for deposedAt := range 2 {
		d, survivors := threeVoters(t, common)
		left := &rangepb.RangeDescriptor{RangeId: d.RangeId, Epoch: d.Epoch + 1, End: []byte("f"), Replicas: d.Replicas}
		right := &rangepb.RangeDescriptor{RangeId: 9, Epoch: d.Epoch + 1, Start: left.End, End: d.End, Replicas: d.Replicas}
		deposed, current := survivors[deposedAt].replicas[0], survivors[1-deposedAt]
		deposed.lastTerm = 7
		check(t, deposed.take(&replica.LoggedCommand{Epoch: d.Epoch, Revision: split, Becomes: left}, false))
		current.replicas[0] = &heldReplica{on: current, applied: left, stages: []stage{{left, split}}, lastTerm: 8}
		current.replicas = append(current.replicas, &heldReplica{on: current, applied: right, stages: []stage{{right, split}}, lastTerm: 1})

		e, err := gather(survivors[:2], t.Errorf)
		check(t, err)
		if from := e.pieces.at(right.Start).source.on; from != current {
			t.Errorf("the right half comes from the deposed leader on node %d", from.NodeID)
		}
	}
}

// Node 4 replaces node 3 in an idle range. Half of the four voters may have all that was committed, or nothing.
func TestJointConfigurationNeedsBothMajorities(t *testing.T) {
	const idle, written = 10, 50
	for _, c := range []struct {
		unreadable []uint64
		want       int64
	}{{[]uint64{3, 4}, written}, {[]uint64{1}, written}, {[]uint64{1, 2}, idle}, {[]uint64{1, 3}, idle}, {[]uint64{1, 4}, idle}} {
		voters := []*rangepb.Replica{{NodeId: 1, ReplicaId: 1}, {NodeId: 2, ReplicaId: 2}, {NodeId: 3, ReplicaId: 3}}
		cluster := meta.NewBootstrap(7, [][]byte{[]byte("m")}, voters)
		cluster.Nodes = []*placementpb.Node{{NodeId: 1}, {NodeId: 2}, {NodeId: 3}, {NodeId: 4}}
		for _, d := range cluster.Ranges {
			d.Replicas = append(slices.Clip(voters), &rangepb.Replica{NodeId: 4, ReplicaId: 4, Replaces: 3, Joint: d.RangeId == 2})
		}
		var survivors []*survivor
		for id := uint64(1); id <= 4; id++ {
			s := survivorAt(t, id, cluster, idle, cluster.Ranges...)
			put := mvcc.AppendEffects(nil, []mvcc.Effect{{Key: []byte("a"), Version: 1}})
			check(t, s.replicas[0].take(&replica.LoggedCommand{Epoch: cluster.Ranges[0].Epoch, Revision: written, Effects: put}, false))
			s.replicas[1].unreadable = slices.Contains(c.unreadable, id)
			survivors = append(survivors, s)
		}
		e, err := gather(survivors, t.Errorf)
		check(t, err)
		if _, proven, err := e.prefix(); proven != c.want || err != nil {
			t.Errorf("without the replicas %v, revision %d is proven, want %d (%v)", c.unreadable, proven, c.want, err)
		}
	}
}
