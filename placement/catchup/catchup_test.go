package catchup

import (
	"slices"
	"testing"

	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// laggard is node 1 of a cluster, with an election timeout of 10 ticks.
type laggard struct {
	*Tracker
	t                          *testing.T
	list                       *placementpb.NodeList
	resolved                   map[uint64]int64
	epochs                     map[uint64]uint64
	spans                      map[uint64]rangepb.Span
	metaCommitted, metaApplied uint64
	voters                     []uint64
	damaged                    uint64
	silent                     bool
	reads                      int
}

func newLaggard(t *testing.T, joined bool) *laggard {
	l := &laggard{
		t: t, resolved: map[uint64]int64{}, epochs: map[uint64]uint64{}, voters: []uint64{1, 2, 3}, metaCommitted: 5, metaApplied: 5,
		list: &placementpb.NodeList{Header: &placementpb.MembershipHeader{Replicas: 3}, Nodes: []*placementpb.Node{{NodeId: 1}, {NodeId: 2}, {NodeId: 3}}},
	}
	l.Tracker = New(1, 10, joined, l)
	return l
}

func (l *laggard) Replica(d *rangepb.RangeDescriptor) (uint64, int64) {
	l.reads++
	return l.epochs[d.RangeId], l.resolved[d.RangeId]
}
func (l *laggard) Span(id uint64) (rangepb.Span, bool) {
	span, ok := l.spans[id]
	return span, ok
}
func (l *laggard) Corrupt(id uint64) bool         { return id == l.damaged }
func (l *laggard) MetaIndexes() (uint64, uint64)  { return l.metaCommitted, l.metaApplied }
func (l *laggard) MetaVoters() []uint64           { return l.voters }
func (l *laggard) Members() *placementpb.NodeList { return l.list }
func (l *laggard) CutOff() bool                   { return l.silent }

func rangeOn(id uint64, nodes ...uint64) *rangepb.RangeDescriptor {
	d := &rangepb.RangeDescriptor{RangeId: id, Epoch: 1}
	for _, node := range nodes {
		d.Replicas = append(d.Replicas, &rangepb.Replica{NodeId: node, ReplicaId: node})
	}
	return d
}

// subscribe sends a first cut in which every range was last written at revision.
func (l *laggard) subscribe(revision int64, ranges ...*rangepb.RangeDescriptor) {
	c := &placementpb.Cut{First: true, Revision: revision, Descriptors: ranges}
	for _, d := range ranges {
		c.Marks, l.epochs[d.RangeId] = append(c.Marks, &placementpb.Mark{RangeId: d.RangeId, Revision: revision}), 1
	}
	l.Cut(c)
}

func (l *laggard) write(rangeID uint64, revision int64) {
	l.Cut(&placementpb.Cut{Revision: revision, Marks: []*placementpb.Mark{{RangeId: rangeID, Revision: revision}}})
}

func (l *laggard) pass(ticks int) (nudged []uint64) {
	for range ticks {
		nudged = append(nudged, l.Tick()...)
	}
	return nudged
}

func (l *laggard) want(when string, behind bool, ranges ...uint64) {
	l.t.Helper()
	if got, lagging := l.Lagging(); got != behind || l.State().Behind != behind || !slices.Equal(lagging, ranges) {
		l.t.Fatalf("%s: behind %t in %v, want %t in %v", when, got, lagging, behind, ranges)
	}
}

func TestRestartedNodeIsBehindUntilItKeepsPace(t *testing.T) {
	l := newLaggard(t, false)
	l.want("before the first cut", true)
	l.resolved[1], l.resolved[2] = 100, 7
	l.subscribe(100, rangeOn(1, 1, 2, 3), rangeOn(2, 1, 2, 3))
	l.want("at the start", true, 2)
	if index, applied := l.Indexes(100); index != 5+7+1 || applied != 5+7 {
		t.Errorf("indexes %d and %d", index, applied)
	}
	l.pass(200)
	l.write(2, 500)
	l.resolved[2] = 100
	l.want("with what was written meanwhile missing", true, 2)
	l.pass(9)
	l.write(2, 510)
	l.resolved[2] = 500
	l.want("a moment behind", false)
	if index, applied := l.Indexes(510); index != 5+510 || applied != 5+500 {
		t.Errorf("indexes %d and %d", index, applied)
	}
}

func TestSteadyLagLeavesANodeReady(t *testing.T) {
	l := newLaggard(t, false)
	l.subscribe(0, rangeOn(1, 1, 2, 3))
	l.want("idle", false)
	for revision := int64(1); revision <= 300; revision++ {
		l.write(1, revision)
		l.resolved[1] = max(0, revision-25)
		l.pass(1)
		l.want("25 ticks behind", false)
	}
	index, applied := l.Indexes(300)
	l.pass(30)
	l.want("stalled", true, 1)
	if i, a := l.Indexes(300); i < index || a < applied || i == a {
		t.Errorf("indexes went from %d and %d to %d and %d", index, applied, i, a)
	}
}

func TestOnlyVotesThatOthersCountOnMatter(t *testing.T) {
	l := newLaggard(t, false)
	incoming := rangeOn(2, 1, 2, 3, 4)
	incoming.Replicas[0].Learner, l.damaged = true, 4
	l.subscribe(100, rangeOn(1, 2, 3, 4), incoming, rangeOn(3, 1), rangeOn(4, 1, 2, 3), rangeOn(5, 1, 2, 3), rangeOn(6, 1, 2, 3))
	l.want("at the start", true, 5, 6)
	l.Cut(&placementpb.Cut{Revision: 100, Descriptors: []*rangepb.RangeDescriptor{rangeOn(5, 2, 3, 4)}, Removed: []uint64{6}})
	l.want("after a move and a merge", false)
}

func TestMetaReplicaMustCatchUpToo(t *testing.T) {
	l := newLaggard(t, false)
	l.metaCommitted = 900
	l.subscribe(0, rangeOn(1, 1, 2, 3))
	l.want("at the start", true)
	l.metaApplied = 900
	l.want("applied", false)
}

func TestNodeThatWasCutOffGetsNoGrace(t *testing.T) {
	l := newLaggard(t, false)
	l.subscribe(0, rangeOn(1, 1, 2, 3))
	l.silent = true
	l.pass(50)
	l.want("cut off", false)
	l.subscribe(100, rangeOn(1, 1, 2, 3))
	l.silent = false
	l.want("back", true, 1)
}

func TestNewMemberIsBehindUntilItHasItsVotes(t *testing.T) {
	l := newLaggard(t, true)
	l.voters = []uint64{2, 3}
	l.subscribe(0, rangeOn(1, 2, 3), rangeOn(2, 2, 3, 4))
	l.want("without a replica", true, 1)
	learning := rangeOn(1, 1, 2, 3)
	learning.Replicas[0].Learner = true
	l.Cut(&placementpb.Cut{Descriptors: []*rangepb.RangeDescriptor{learning}})
	l.want("without a vote", true, 1)
	l.Cut(&placementpb.Cut{Descriptors: []*rangepb.RangeDescriptor{rangeOn(1, 1, 2, 3)}})
	l.want("without a vote in the meta group", true)
	l.voters = []uint64{1, 2, 3}
	l.want("with all votes", false)

	l.list.Header.Replicas = 5
	l.subscribe(0, rangeOn(1, 1, 2, 3), rangeOn(2, 2, 3, 4))
	l.pass(50)
	l.want("after the target was raised", false)
}

func TestCatchUpOfManyRangesIsPaced(t *testing.T) {
	const n = 10_000
	l := newLaggard(t, false)
	var ranges []*rangepb.RangeDescriptor
	for id := uint64(1); id <= n; id++ {
		ranges = append(ranges, rangeOn(id, 1, 2, 3))
		ranges[id-1].Epoch = 2 // the replica has missed a split
	}
	l.subscribe(0, ranges...)
	for ticks := 0; l.State().Behind; ticks++ {
		nudged := l.Tick()
		if len(nudged) > maxSplitNudges || ticks > n {
			t.Fatalf("%d nudges in tick %d", len(nudged), ticks)
		}
		for _, id := range nudged {
			l.epochs[id] = 2
		}
	}
	if l.reads > 4*n {
		t.Errorf("%d reads for %d ranges", l.reads, n)
	}
	l.reads = 0
	if l.pass(100); l.reads != 0 {
		t.Errorf("%d reads while idle", l.reads)
	}
}

func TestRangeWithoutAQuorumIsExcused(t *testing.T) {
	l := newLaggard(t, false)
	l.resolved[1], l.resolved[2] = 7, 7
	l.subscribe(100, rangeOn(1, 1, 2, 3), rangeOn(2, 1, 2, 3))
	if l.pass(5); l.Waiting() {
		t.Error("the node asks for an excuse within an election timeout")
	}
	if l.pass(50); !l.Waiting() {
		t.Error("the node does not ask for an excuse")
	}
	l.Excuse([]uint64{1})
	l.want("behind in another range", true, 2)
	l.resolved[2] = 100
	l.want("behind only in the excused range", false)

	l.subscribe(200, rangeOn(1, 1, 2, 3), rangeOn(2, 1, 2, 3))
	l.resolved[2] = 200
	l.pass(100)
	l.want("after a failover", false)
	if s := l.State(); s.Reached.Revision != 200 || !l.Waiting() || len(l.Stalled()) != 1 {
		t.Errorf("state %+v, waiting %t, stalled in %v", s, l.Waiting(), l.Stalled())
	}

	l.Excuse(nil)
	l.want("when the quorum needs the replica", true, 1)
	l.resolved[1] = 200
	l.want("caught up", false)
	if l.Waiting() || len(l.Stalled()) != 0 {
		t.Errorf("waiting %t, stalled in %v", l.Waiting(), l.Stalled())
	}
}

// The node has missed a split, and can get the right half only after the left one.
func TestRangeBehindAMissedSplitIsExcusedWithItsLeftHalf(t *testing.T) {
	l := newLaggard(t, false)
	left, right, other := rangeOn(1, 1, 2, 3), rangeOn(2, 1, 2, 3), rangeOn(3, 1, 2, 3)
	left.End, right.Start, right.End, other.Start = []byte("f"), []byte("f"), []byte("m"), []byte("m")
	l.spans = map[uint64]rangepb.Span{1: {End: right.End}, 3: other.Span()}
	l.subscribe(100, left, right, other)
	l.pass(50)
	l.Excuse([]uint64{1})
	l.want("behind in another range", true, 3)
	l.resolved[3] = 100
	l.want("behind only in the two halves", false)

	l.spans[1] = left.Span()
	l.Excuse([]uint64{1})
	l.want("after the split", true, 2)
}

func TestNewMemberDoesNotWaitForAVoteInALostRange(t *testing.T) {
	l := newLaggard(t, true)
	l.subscribe(0, rangeOn(1, 2, 3))
	l.pass(50)
	l.want("without a vote", true, 1)
	l.Excuse([]uint64{1})
	l.want("excused", false)
}

// A disk may stall in a round that has no range among its goals. That round never ends.
func TestNodeStuckInTheMetaGroupNamesTheRangesThatChangeLater(t *testing.T) {
	l := newLaggard(t, false)
	l.resolved[1], l.resolved[2] = 100, 100
	l.subscribe(100, rangeOn(1, 1, 2, 3), rangeOn(2, 1, 2, 3))
	l.want("at the start", false)
	l.metaCommitted++
	l.pass(1)
	l.write(2, 101)
	l.pass(100)
	l.want("with a stalled disk", true, 2)
}

func TestANewNodeWaitsOnlyForReplicasThatARuleGivesIt(t *testing.T) {
	for name, c := range map[string]struct {
		rule   *placementpb.Rule
		behind bool
	}{
		"the cluster's replicas": {&placementpb.Rule{}, true},
		"fewer replicas":         {&placementpb.Rule{Replicas: 2}, false},
		"other nodes":            {&placementpb.Rule{Require: []*placementpb.Label{{Key: "pool", Value: "events"}}}, false},
	} {
		l := newLaggard(t, true)
		c.rule.Name, c.rule.Prefix = "events", []byte("e")
		l.list.Header.Settings = &placementpb.Settings{Rules: new(placementpb.Rules).With(c.rule)}
		d := rangeOn(1, 2, 3)
		d.Start, d.End = []byte("e"), []byte("f")
		l.subscribe(10, d)
		l.pass(1)
		if behind := l.State().Behind; behind != c.behind {
			t.Errorf("%s: behind is %v", name, behind)
		}
	}
}
