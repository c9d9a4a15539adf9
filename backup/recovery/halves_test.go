package recovery

import (
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/placement/meta"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/range/replica"
)

// Three of five members survive. The directory has split an idle range at "m". Two survivors have yet to apply
// that, and the third has none of the range's keys. Another range has a write after a gap in the revisions.
func TestVoterThatAwaitsASnapshotCountsBesideASplit(t *testing.T) {
	const idle, written, epoch = 10, 50, 5
	var voters []*rangepb.Replica
	var nodes []*placementpb.Node
	for id := uint64(1); id <= 5; id++ {
		voters = append(voters, &rangepb.Replica{NodeId: id, ReplicaId: id})
		nodes = append(nodes, &placementpb.Node{NodeId: id})
	}
	type scene struct {
		parent, left, right *rangepb.RangeDescriptor
	}
	for name, c := range map[string]struct {
		alterRanges   func(scene)
		alterAwaiting func(*survivor, scene)
		want          int64
	}{
		"one split":                     {want: written},
		"a further split or merge":      {alterRanges: func(s scene) { s.right.Epoch++ }, want: idle},
		"the left half is another":      {alterRanges: func(s scene) { s.parent.RangeId = 99 }, want: idle},
		"the left half moved and back":  {alterRanges: func(s scene) { s.left.Replicas[2].ReplicaId = 6 }, want: idle},
		"the right half moved and back": {alterRanges: func(s scene) { s.right.Replicas[2].ReplicaId = 6 }, want: idle},
		"the voter is damaged":          {alterAwaiting: func(s *survivor, _ scene) { s.lacksReplicas = true }, want: idle},
		"the voter is empty":            {alterAwaiting: func(s *survivor, _ scene) { s.replicas = nil }, want: idle},
		// It may have acknowledged writes to the right half's keys, which its snapshot has dropped.
		"the voter has the left half": {alterAwaiting: func(s *survivor, in scene) {
			s.replicas = append(s.replicas, &heldReplica{on: s, applied: in.left, stages: []stage{{in.left, idle}}})
		}, want: idle},
	} {
		cluster := meta.NewBootstrap(7, [][]byte{[]byte("c"), []byte("m")}, voters)
		cluster.Nodes = nodes
		for _, d := range cluster.Ranges {
			d.Epoch = epoch
		}
		first := cluster.Ranges[0]
		in := scene{parent: proto.CloneOf(cluster.Ranges[1]), left: cluster.Ranges[1], right: cluster.Ranges[2]}
		in.parent.Epoch, in.parent.End = epoch-1, in.right.End
		if c.alterRanges != nil {
			c.alterRanges(in)
		}
		holder := survivorAt(t, 1, cluster, idle, first, in.parent)
		other := survivorAt(t, 2, cluster, idle, first, in.parent)
		awaiting := survivorAt(t, 3, cluster, idle, first)
		put := mvcc.AppendEffects(nil, []mvcc.Effect{{Key: []byte("a"), Version: 1}})
		check(t, holder.replicas[0].take(&replica.LoggedCommand{Epoch: epoch, Revision: written, Effects: put}, false))
		if c.alterAwaiting != nil {
			c.alterAwaiting(awaiting, in)
		}
		e, err := gather([]*survivor{holder, other, awaiting}, t.Errorf)
		check(t, err)
		if _, proven, err := e.prefix(); proven != c.want || err != nil {
			t.Errorf("%s: proven to %d, want %d (%v)", name, proven, c.want, err)
		}
	}
}

// A clipped or unreadable replica does not show what the range held before its split.
func TestOnlyAWholeReplicaIsAParent(t *testing.T) {
	for name, c := range map[string]struct {
		end        string
		unreadable bool
		halves     int
	}{"whole": {halves: 2}, "clipped": {end: "t"}, "unreadable": {unreadable: true}} {
		d, survivors := threeVoters(t, 10)
		parent := proto.CloneOf(d)
		parent.Epoch, parent.End = d.Epoch-1, []byte(c.end)
		s := survivors[0]
		e, err := gather([]*survivor{s}, t.Errorf)
		check(t, err)
		e.replicas = []*heldReplica{{on: s, applied: parent, unreadable: c.unreadable}}
		if got := len(e.parentsOfHalves()); got != c.halves {
			t.Errorf("a %s replica is the parent of %d ranges, want %d", name, got, c.halves)
		}
	}
}
