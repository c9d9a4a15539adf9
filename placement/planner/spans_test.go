package planner

import (
	"fmt"
	"math"
	"slices"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

const gib = 1 << 30

// newStore returns a cluster with the default settings, whose first three members hold one range.
func newStore(t testing.TB, members int, bytes int64) *model {
	m := newModel(t, 1, members, 3, 1)
	m.MaxBytes, m.Ranges[0].Bytes = 0, bytes
	return m
}

// join adds a member, in one of some zones if there are any.
func (m *model) join(zones int) {
	m.Members = append(m.Members, Member{NodeID: uint64(len(m.Members) + 1), Heard: true, Usage: Usage{Room: math.MaxInt64 / 2, Excess: math.MinInt64 / 2}})
	for i := 0; zones > 0 && i < len(m.Members); i++ {
		m.Members[i].Zone = fmt.Sprint(i % zones)
	}
}

func (m *model) holders() []Member {
	return slices.DeleteFunc(m.usage(), func(m Member) bool { return !m.accepts() })
}

// sets counts the distinct sets of members that the ranges have.
func (m *model) sets() int {
	sets := map[string]bool{}
	for _, r := range m.Ranges {
		sets[fmt.Sprint(slices.Sorted(slices.Values(nodesOf(r.Desc))))] = true
	}
	return len(sets)
}

// wantRest converges, and checks that the members are even, and have at most so many ranges.
func (m *model) wantRest(ranges int) {
	m.Helper()
	m.converge()
	m.wantEven(m.holders(), bytesOf, bytesTolerance+0.001)
	m.wantVoters(3)
	if len(m.Ranges) > ranges {
		m.Fatalf("%d members rest with %d ranges on %d sets", len(m.holders()), len(m.Ranges), m.sets())
	}
}

func TestMembersRestWithFewRanges(t *testing.T) {
	for members, ranges := range map[int]int{3: 1, 4: 4, 5: 5, 6: 2, 7: 7, 8: 8, 9: 3, 12: 4, 30: 10} {
		t.Run(fmt.Sprint(members, " members"), func(t *testing.T) {
			m := newStore(t, members, int64(members)*gib)
			m.wantRest(ranges)
			necessary := 3 * float64(members-3) * gib
			if float64(m.copied) > 1.05*necessary {
				t.Errorf("copied %.2f times what is necessary", float64(m.copied)/necessary)
			}
		})
	}
}

func TestRangesFollowTheMembersThroughGrowthRepairAndDrain(t *testing.T) {
	for _, zones := range []int{0, 3} {
		t.Run(fmt.Sprint(zones, " zones"), func(t *testing.T) {
			m := newStore(t, 3, 8*gib)
			necessary := 0.0
			for len(m.Members) < 30 {
				for range max(zones, 1) {
					m.join(zones)
				}
				necessary += 24 * gib * float64(max(zones, 1)) / float64(len(m.Members))
				if m.wantRest(len(m.Members)); len(m.Members) == 9 {
					m.wantRest(3)
				}
			}
			t.Logf("growth copied %.2f times what is necessary", float64(m.copied)/necessary)
			if float64(m.copied) > 2.5*necessary {
				t.Errorf("growth copied %.2f times what is necessary", float64(m.copied)/necessary)
			}
			m.Members[0].Heard, m.Members[0].Down, m.Members[0].Lost = false, true, true
			m.Members[1].Draining, m.Members[2].Draining = true, true
			m.wantRest(len(m.Members))
		})
	}
}

func TestDataThatGrowsAtOneEndStaysEven(t *testing.T) {
	m := newStore(t, 9, 0)
	for range 64 {
		m.Ranges[len(m.Ranges)-1].Bytes += 64 * mib
		m.converge()
	}
	m.wantRest(3)
	if m.copied > 4*4*gib {
		t.Errorf("%d MiB were copied for 4 GiB", m.copied/mib)
	}
}

func TestAWrittenStoreSpreadsBeforeItFillsSmallDisks(t *testing.T) {
	for capacity, ranges := range map[int64]int{256 * mib: 2, 100 * gib: 1} {
		m := newStore(t, 6, 20*mib)
		m.Ranges[0].Load = 5000
		for i := range m.Members {
			m.Members[i].Capacity = capacity
		}
		if m.converge(); len(m.Ranges) != ranges || m.sets() != ranges {
			t.Errorf("disks of %d MiB have %d ranges on %d sets", capacity/mib, len(m.Ranges), m.sets())
		}
	}
}

func TestAMoveThatItsRangeOutgrowsGivesWayToASplit(t *testing.T) {
	isAbandon := func(a Action) bool { return a.Kind == KindAbandon }
	for name, c := range map[string]struct {
		change   func(*Range)
		givesWay bool
	}{
		"written":     {func(*Range) {}, true},
		"idle":        {func(r *Range) { r.Load = 0 }, false},
		"ample space": {func(r *Range) { r.MaxBytes = 10 * gib }, false},
		"one key":     {func(r *Range) { r.Uncuttable = true }, false},
	} {
		m := newStore(t, 6, 100*mib)
		r := &m.Ranges[0]
		r.Load, r.MaxBytes = 1000, 150*mib
		r.Goal = &Goal{Cause: Cause{Reason: rangepb.MoveReason_MOVE_REASON_BYTES}, parts: []part{{1, []uint64{4, 5, 6}}}, takers: 6}
		r.Order = &Order{From: 1, To: 4, Cause: r.Goal.Cause}
		c.change(r)
		abandoned := slices.ContainsFunc(Plan(&m.Cluster), isAbandon)
		r.Order = nil
		next := Plan(&m.Cluster)
		if abandoned != c.givesWay || slices.ContainsFunc(next, isSplit) != c.givesWay || slices.ContainsFunc(next, isMove) == c.givesWay {
			t.Errorf("%s: abandoned: %t, and then %+v", name, abandoned, next)
		}
	}
}

func TestDisksOfDifferentSizesFillEvenly(t *testing.T) {
	for _, sizes := range [][]int64{{1, 1, 1, 2, 2, 2}, {2, 3, 4, 5, 6, 7, 8}, {1, 1, 1, 1, 1, 1, 1, 1, 3}} {
		m := newStore(t, len(sizes), 8*gib)
		for i, size := range sizes {
			m.Members[i].Capacity = size * 100 * gib
		}
		m.converge()
		m.wantEven(m.usage(), func(m Member) float64 { return float64(m.Bytes) / float64(m.Capacity) }, bytesTolerance)
		if len(m.Ranges) > len(sizes) {
			t.Errorf("disks of %d: %d ranges", sizes, len(m.Ranges))
		}
	}
}

func TestScatteredRangesAreGatheredOnlyAfterAnUpgrade(t *testing.T) {
	for _, members := range []int{9, 30} {
		m := newModel(t, 1, members, members, 20*members)
		m.MaxBytes, m.Upgrading = 0, true
		m.converge()
		if m.copied > int64(len(m.Ranges))*100*mib || m.sets() < 2*members {
			t.Fatalf("during the upgrade, %d members copied %d MiB, and have %d sets", members, m.copied/mib, m.sets())
		}
		m.Upgrading = false
		m.wantRest(members)
	}
}

func TestAnOperatorsRangesShareFewSets(t *testing.T) {
	m := newModel(t, 1, 30, 30, 600)
	for _, r := range m.Ranges {
		r.Desc.AutomaticStart = false
	}
	if m.wantRest(700); m.sets() > 60 {
		t.Errorf("%d sets", m.sets())
	}
}

func TestALostMemberIsRebuiltInPiecesBySeveral(t *testing.T) {
	for _, members := range []int{6, 9} {
		m := newStore(t, members, 12*gib)
		m.converge()
		m.copied = 0
		lost := m.usage()[0].Bytes
		m.Members[0].Heard, m.Members[0].Down, m.Members[0].Lost = false, true, true
		receivers := map[uint64]bool{}
		for m.usage()[0].Replicas > 0 {
			for _, job := range m.jobs() {
				if job.Kind != placementpb.PlacementJob_KIND_MOVE {
					continue
				}
				if receivers[job.TargetNodeId] = true; job.RemainingBytes > PieceBytes || job.Reason != rangepb.MoveReason_MOVE_REASON_NODE_DOWN {
					t.Fatalf("%d members: before the repair has ended: %v", members, job)
				}
			}
		}
		if len(receivers) < 2 {
			t.Errorf("%d members: only %v have received", members, receivers)
		}
		if m.wantRest(members); m.copied > 2*lost {
			t.Errorf("%d members copied %.1f times what was lost", members, float64(m.copied)/float64(lost))
		}
	}
}

func TestARepairFindsItsPiecesCut(t *testing.T) {
	for _, members := range []int{3, 9} {
		m := newStore(t, members, 12*gib)
		m.converge()
		m.copied = 0
		resting, absent := len(m.Ranges), &m.Members[0]
		absent.Heard, absent.Down, absent.NearlyLost = false, true, true
		m.converge()
		for _, r := range m.Ranges {
			toBeCopied := members > 3 && r.Desc.HasVoterOn(absent.NodeID)
			if isPiece := r.Bytes <= PieceBytes; isPiece != toBeCopied {
				t.Fatalf("%d members: %v has %d MiB", members, r.Desc, r.Bytes/mib)
			}
		}
		absent.Heard, absent.Down, absent.NearlyLost = true, false, false
		m.wantRest(resting)
		if m.copied > 0 {
			t.Errorf("%d members copied %d MiB for one that returned in time", members, m.copied/mib)
		}
	}
}

func TestPiecesStayApartWhileANearlyLostMemberStillAnswers(t *testing.T) {
	m := newStore(t, 9, 12*gib)
	m.converge()
	m.Members[0].Unfit, m.Members[0].NearlyLost = true, true
	m.converge()
	for _, r := range m.Ranges {
		if r.Desc.HasVoterOn(m.Members[0].NodeID) && r.Bytes > PieceBytes {
			t.Fatalf("%v has %d MiB", r.Desc, r.Bytes/mib)
		}
	}
}

func TestARangeIsNotSplitWhileItIsCopied(t *testing.T) {
	for name, copying := range map[string]*rangepb.Replica{
		"a move":        {NodeId: 4, ReplicaId: 4, Learner: true, Replaces: 1, Reason: rangepb.MoveReason_MOVE_REASON_REQUESTED},
		"a new replica": {NodeId: 4, ReplicaId: 4, Learner: true},
	} {
		m := newStore(t, 4, 4*gib)
		m.MaxBytes, m.Replicas = 256*mib, 4-int(copying.Replaces)
		m.Ranges[0].Desc.Replicas = append(m.Ranges[0].Desc.Replicas, copying)
		if slices.ContainsFunc(Plan(&m.Cluster), isSplit) {
			t.Errorf("%s: the range is split", name)
		}
	}
}

func TestARangeAboveTheLimitThatNothingDividesStillMoves(t *testing.T) {
	m := newModel(t, 1, 6, 3, 2)
	m.MaxBytes = 64 * mib
	for i := range m.Ranges {
		m.Ranges[i].SplitOrdered, m.Ranges[i].Uncuttable = true, true
	}
	if len(movesOf(m)) == 0 {
		t.Error("nothing moves")
	}
}

func TestWhichNeighboursOnOneSetMerge(t *testing.T) {
	for name, c := range map[string]struct {
		change func(m *model, right *Range)
		merges bool
	}{
		"large and written":      {func(*model, *Range) {}, true},
		"an operator's boundary": {func(_ *model, r *Range) { r.StartPinned = true }, false},
		"divided for a worker":   {func(_ *model, r *Range) { r.Divided = true }, false},
		"divided, and long idle": {func(m *model, r *Range) { r.Divided, r.Calm, m.Ranges[0].Calm = true, m.MergeAfter, m.MergeAfter }, true},
		"a half-full volume":     {func(_ *model, r *Range) { r.MaxBytes = 6 * gib }, false},
		"a size limit":           {func(m *model, _ *Range) { m.MaxBytes = 64 * gib }, false},
		"merges are off":         {func(m *model, _ *Range) { m.MergeAfter = 0 }, false},
	} {
		m := newModel(t, 1, 3, 3, 2)
		m.MaxBytes = 0
		for i := range m.Ranges {
			m.Ranges[i].Bytes, m.Ranges[i].Load = 2*gib, 1000
		}
		c.change(m, &m.Ranges[1])
		if m.converge(); c.merges != (len(m.Ranges) == 1) {
			t.Errorf("%s: %d ranges", name, len(m.Ranges))
		}
	}
}

func TestScatterGivesEachMemberAsManyRanges(t *testing.T) {
	for members, ranges := range map[int]int{4: 4, 5: 5, 6: 2, 9: 12} {
		m := newModel(t, 1, members, 3, ranges+1)
		for i := range m.Ranges {
			m.Ranges[i].Bytes, m.Ranges[i].Desc.AutomaticStart = 0, false
		}
		m.Paused = true
		m.apply(Scatter(&m.Cluster, 1, ranges+1))
		m.converge()
		m.Ranges = m.Ranges[1:]
		m.wantEven(m.usage(), func(m Member) float64 { return float64(m.Replicas) }, 0.001)
	}
}

// Whatever the members, their zones and disks, and the ranges are, the planner comes to rest, and no step is unsafe (model.jobs).
func TestRandomClustersComeToRest(t *testing.T) {
	for seed := range uint64(300) {
		m := newModel(t, seed, 3+int(seed%11), 3, 1+int(seed%7))
		m.MaxBytes, m.Replicas = int64(seed%3/2)*512*mib, []int{3, 3, 5, 1, 2}[seed%5]
		zones := m.rng.IntN(5)
		for i := range m.Members {
			if zone := m.rng.IntN(zones + 1); zones > 0 && (zone > 0 || seed%4 > 0) {
				m.Members[i].Zone = fmt.Sprint(zone)
			}
			m.Members[i].Capacity = int64(1+m.rng.IntN(1+int(seed%2)*3)) * 100 * gib
		}
		for i := range m.Ranges {
			r := &m.Ranges[i]
			r.Bytes, r.Load, r.Desc.AutomaticStart = m.rng.Int64N(gib)>>m.rng.IntN(8), float64(m.rng.IntN(2)*m.rng.IntN(2000)), m.rng.IntN(3) > 0
		}
		m.name = fmt.Sprint("seed ", seed)
		m.converge()
		m.Thorough = true
		m.converge()
		m.Thorough = false
		if len(m.Members) > m.Replicas+1 && m.Replicas > 2 {
			m.Members[0].Heard, m.Members[0].Down, m.Members[0].Lost = false, true, true
		}
		m.converge()
		m.wantVoters(min(m.Replicas, len(m.Members)))
	}
}

func TestARestartDuringGrowthWastesNoCopy(t *testing.T) {
	m := newStore(t, 6, 4*gib)
	for i := range 60 {
		for at := range m.Members {
			m.Members[at].Heard = i%2 == 0 || at != i/2%6
		}
		m.step()
	}
	m.Members[5].Heard = true
	if m.wantRest(2); m.copied > 6*gib*21/20 {
		t.Errorf("%d MiB were copied, and 6 GiB are necessary", m.copied/mib)
	}
}

func TestANearlyEmptyRangeStaysBesideItsNeighbour(t *testing.T) {
	m := newStore(t, 6, 4*gib)
	m.converge()
	first, last := m.Ranges[0], m.Ranges[1]
	m.Ranges = nil
	for i := range 10 {
		piece := first
		piece.Desc, piece.Bytes = proto.CloneOf(first.Desc), int64(min(i, 1))*310*mib
		piece.Desc.RangeId = uint64(1000 + i)
		m.Ranges = append(m.Ranges, piece)
	}
	last.Bytes = 2000 * mib
	m.Ranges = append(m.Ranges, last)
	m.wantRest(3)
	if Distance(m.Ranges[0].Desc, first.Desc) > 0 {
		t.Errorf("the empty range has moved to %v", m.Ranges[0].Desc)
	}
}

func TestANewSequencerDraftsNothingBeforeAMembersFirstReport(t *testing.T) {
	for name, c := range map[string]struct {
		member Member
		drafts bool
	}{
		"restarting":    {Member{Down: true, Usage: Usage{Unreported: true, ReportDue: true}}, false},
		"heard":         {Member{Heard: true, Usage: Usage{Unreported: true, ReportDue: true}}, false},
		"long down":     {Member{Down: true, Stalled: true, Usage: Usage{Unreported: true}}, true},
		"never reports": {Member{Heard: true, Usage: Usage{Unreported: true}}, true},
	} {
		// Nine members are even. The six that can be drafted without the ninth are not.
		m := newModel(t, 1, 9, 9, 3)
		m.MaxBytes = 0
		for i, bytes := range []int64{1000 * mib, 1000 * mib, 890 * mib} {
			m.Ranges[i].Bytes = bytes
			for j, replica := range m.Ranges[i].Desc.Replicas {
				replica.NodeId = uint64(3*i + j + 1)
			}
		}
		if actions := Plan(&m.Cluster); len(actions) > 0 {
			t.Fatalf("the cluster is not at rest: %+v", actions)
		}
		c.member.NodeID, c.member.Room = 9, math.MaxInt64/2
		m.Members[8] = c.member
		if drafts := slices.ContainsFunc(Plan(&m.Cluster), func(a Action) bool { return a.Kind == KindGoal }); drafts != c.drafts {
			t.Errorf("%s: drafts: %t", name, drafts)
		}
	}
}
