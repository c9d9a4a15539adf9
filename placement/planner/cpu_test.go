package planner

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/internal/capacity/load"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// cpus is a model of members whose CPU is the limit, with clients on all of them. A range's Load is its
// share of the requests, and its first replica leads.
type cpus struct {
	*model
	// penalty is what each further range adds to the cost of every request.
	penalty float64
	// demand is the most requests per second, and crossing the share of them that span the boundaries.
	demand, crossing float64
	splits, moves    int
	// mostAtOnce is the highest number of moves in one plan.
	mostAtOnce int
}

// The CPU of a request, in parts of a member's second.
const entryCost, leaderCost, followerCost = 80e-6, 30e-6, 15e-6

func newCPUs(t *testing.T, members int) *cpus {
	c := &cpus{model: newModel(t, 1, members, 3, 1), penalty: 0.1, demand: 1e9}
	c.Copysets, c.Ranges[0].Load, c.Ranges[0].Bytes = true, 1, 16*mib
	return c
}

// flow returns the requests per second, and the use of each member's CPU.
func (c *cpus) flow() (rate float64, use []float64) {
	use = slices.Repeat([]float64{entryCost / float64(len(c.Members))}, len(c.Members))
	for _, r := range c.Ranges {
		for at, replica := range r.Desc.Replicas {
			if use[replica.NodeId-1] += r.Load * followerCost; at == 0 {
				use[replica.NodeId-1] += r.Load * (leaderCost - followerCost)
			}
		}
	}
	dearer := 1 + c.penalty*float64(len(c.Ranges)-1)
	rate = min(1/dearer/slices.Max(use), c.demand)
	for i := range use {
		use[i] *= rate * dearer
	}
	return rate, use
}

func (c *cpus) pass(d Millis) {
	for end := c.Now + d; c.Now < end; {
		c.Now += 2 * Second
		rate, use := c.flow()
		if len(c.Ranges) > 1 {
			c.Crossings += uint64(2 * rate * c.crossing)
		}
		seen := c.Cluster
		seen.Members, seen.Ranges = slices.Clone(c.Members), slices.Clone(c.Ranges)
		for i := range seen.Members {
			m := &seen.Members[i]
			if m.Peak = int(100 * use[i]); m.Peak >= load.Saturated {
				m.Saturated = load.CPU
			}
		}
		for i := range seen.Ranges {
			r := &seen.Ranges[i]
			r.Rate, r.Leader = r.Load*rate, r.Desc.Replicas[0].NodeId
			r.Load = r.Rate * (1 + 0.02*c.rng.NormFloat64())
		}
		actions := Plan(&seen)
		c.Trial = c.Trial.After(&seen, actions)
		for _, job := range c.apply(actions) {
			c.splits += count(job.Kind == placementpb.PlacementJob_KIND_SPLIT)
		}
		moved := len(c.finishChanges(MaxForecast))
		c.moves, c.mostAtOnce = c.moves+moved, max(c.mostAtOnce, moved)
		for i := range c.Ranges {
			c.Ranges[i].Desc = proto.CloneOf(c.Ranges[i].Desc)
			c.Ranges[i].Desc.RangeId = uint64(i + 1)
		}
	}
}

func TestCPUIsSpreadOverDisjointMembersWithFewSteps(t *testing.T) {
	for members, ranges := range map[int]int{3: 1, 6: 2, 9: 3, 12: 4} {
		t.Run(fmt.Sprint(members, " members"), func(t *testing.T) {
			c := newCPUs(t, members)
			c.penalty = 0.02
			c.pass(30 * Minute)
			if len(c.Ranges) != ranges || c.splits != ranges-1 || c.moves > 4*(ranges-1) || c.mostAtOnce > max(members/6, 1) {
				t.Errorf("%d ranges after %d splits and %d moves, up to %d at once", len(c.Ranges), c.splits, c.moves, c.mostAtOnce)
			}
			for _, m := range c.usage() {
				if m.Replicas != 1 {
					t.Errorf("node %d has %d replicas", m.NodeID, m.Replicas)
				}
			}
		})
	}
}

func TestSplitsThatDoNotPayAreUndoneAndRemembered(t *testing.T) {
	c := newCPUs(t, 9)
	c.penalty = 1
	before, _ := c.flow()
	c.pass(5 * Minute)
	if after, _ := c.flow(); len(c.Ranges) != 1 || c.splits != 2 || after < before || !c.Trial.Failed() {
		t.Fatalf("%d ranges after %d splits; %.0f requests/s after %.0f", len(c.Ranges), c.splits, after, before)
	}
	if c.pass(50 * Minute); c.splits != 2 {
		t.Errorf("%d splits within the hour", c.splits)
	}
	if c.pass(2 * 60 * Minute); c.splits != 4 || len(c.Ranges) != 1 {
		t.Errorf("%d splits and %d ranges within three hours", c.splits, len(c.Ranges))
	}
}

func TestNewMembersEndTheRegretOfATrial(t *testing.T) {
	c := newCPUs(t, 6)
	c.penalty = 1
	if c.pass(5 * Minute); !c.Trial.Failed() {
		t.Fatal("the trial has not failed")
	}
	for _, heard := range []bool{false, true} {
		c.Members[5].Heard = heard
		if c.pass(Minute); !c.Trial.Failed() {
			t.Fatal("a member's restart has ended the regret")
		}
	}
	c.penalty = 0.02
	for id := uint64(7); id <= 9; id++ {
		c.Members = append(c.Members, Member{NodeID: id, Heard: true, Usage: c.Members[0].Usage})
	}
	if c.pass(5 * Minute); len(c.Ranges) != 3 {
		t.Errorf("%d ranges on nine members", len(c.Ranges))
	}
}

// While every member has every range, a saturated worker strains no member.
func TestAFailedSplitForAWorkerIsUndone(t *testing.T) {
	for saturated, merges := range map[load.Resource]bool{load.Worker: true, load.CPU: true, load.Link: false} {
		m := newModel(t, 1, 3, 3, 2)
		m.Members[0].Saturated, m.Members[0].Peak = saturated, 100
		for i := range m.Ranges {
			m.Ranges[i].Bytes, m.Ranges[i].Load, m.Ranges[i].SplitOrdered = 16*mib, 1000, true
		}
		m.Ranges[1].DividedAt = Second
		m.Trial.fail(Minute, Second)
		isMerge := func(a Action) bool { return a.Kind == placementpb.PlacementJob_KIND_MERGE }
		if got := slices.ContainsFunc(Plan(&m.Cluster), isMerge); got != merges {
			t.Errorf("with a saturated %s, merged: %t", saturated, got)
		}
	}
}

func TestALowerDemandIsNoFailure(t *testing.T) {
	c := newCPUs(t, 9)
	c.pass(20 * Second)
	c.demand = 1000
	if c.pass(10 * Minute); len(c.Ranges) != 3 || c.Trial.Failed() {
		t.Errorf("%d ranges, failed: %t", len(c.Ranges), c.Trial.Failed())
	}
}

func TestBoundariesThatLaterCutTransactionsAreUndone(t *testing.T) {
	for crossing, ranges := range map[float64]int{0.1: 3, 0.5: 1} {
		c := newCPUs(t, 9)
		c.pass(10 * Minute)
		c.crossing = crossing
		if c.pass(5 * Minute); len(c.Ranges) != ranges {
			t.Errorf("%d ranges when %.1f of the requests cross", len(c.Ranges), crossing)
		}
	}
}

func TestAnOperatorsBoundaryIsNotUndone(t *testing.T) {
	c := newCPUs(t, 9)
	c.pass(10 * Minute)
	c.crossing, c.Ranges[1].StartPinned = 0.5, true
	if c.pass(5 * Minute); len(c.Ranges) != 2 {
		t.Errorf("%d ranges", len(c.Ranges))
	}
}

func TestLeadersLeaveABusyCPUOnlyIfThatPays(t *testing.T) {
	for name, want := range map[string]struct {
		followers uint32
		leaders   string
	}{"busy followers": {80, "[0 6 0]"}, "idle followers": {30, "[2 2 2]"}} {
		c := newCluster(0, 6, 0)
		for node, n := range c.loads {
			if n.Utilization = (&placementpb.Utilization{Cpu: want.followers}); node == 2 {
				n.Utilization.Cpu = 100
			}
			for _, r := range n.Leads {
				r.WriteLoad = 50
			}
		}
		c.plan.ObserveSequencer(c.now, 2, 100)
		c.look(0)
		if got := c.rest(t, time.Minute, 100); got != want.leaders {
			t.Errorf("%s: leaders %s", name, got)
		}
	}
}

func TestABusySequencerLeadsNoRange(t *testing.T) {
	loads := map[uint64]*placementpb.NodeLoad{}
	for node := range uint64(9) {
		loads[node+1] = &placementpb.NodeLoad{Utilization: &placementpb.Utilization{Cpu: 70}}
	}
	for id := range uint64(3) {
		loads[3*id+1].Leads = []*placementpb.LedRange{{RangeId: id + 1, WriteLoad: 1000}}
	}
	voters := func(id uint64) []*rangepb.Replica {
		return []*rangepb.Replica{{NodeId: 3*id - 2}, {NodeId: 3*id - 1}, {NodeId: 3 * id}}
	}
	l, now := NewLeaders(Config{}, noCopies), time.Unix(1e9, 0)
	l.ObserveSequencer(now, 4, 70)
	l.Observe(now, loads, voters)
	if m, ok := l.Observe(now.Add(time.Hour), loads, voters); !ok || m.From != 4 {
		t.Errorf("the move is %+v (%t)", m, ok)
	}
}

// Members that only pass gets on are half as busy as the replicas, and more so once each get has several possible targets.
func TestWhichMembersMakeASplitForCPUPay(t *testing.T) {
	for name, want := range map[string]struct {
		others int
		third  load.Resource
		parts  int
	}{
		"idle others":             {25, load.CPU, 3},
		"half busy others":        {44, load.CPU, 0},
		"one disk among the CPUs": {25, load.Disk, 3},
		"a full link among them":  {25, load.Link, 0},
	} {
		m := newModel(t, 1, 9, 3, 1)
		m.Ranges[0].Load = 1000
		for i := range m.Members {
			m.Members[i].Peak = want.others
		}
		for i, saturated := range []load.Resource{load.CPU, load.CPU, want.third} {
			holder := &m.Members[m.Ranges[0].Desc.Replicas[i].NodeId-1]
			holder.Peak, holder.Saturated = 100, saturated
		}
		parts := 0
		for _, a := range Plan(&m.Cluster) {
			parts += a.Parts
		}
		if parts != want.parts {
			t.Errorf("%s: %d parts", name, parts)
		}
	}
}
