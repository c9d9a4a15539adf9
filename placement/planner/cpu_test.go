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
	// demand is the most requests per second.
	demand        float64
	splits, moves int
}

// The CPU of a request, in parts of a member's second.
const entryCost, leaderCost, followerCost = 80e-6, 30e-6, 15e-6

func newCPUs(t *testing.T, members int) *cpus {
	c := &cpus{model: newModel(t, 1, members, 3, 1), penalty: 0.1, demand: 1e9}
	c.MaxBytes, c.Ranges[0].Load, c.Ranges[0].Bytes = 0, 1, 16*mib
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
	for range d / (2 * Second) {
		rate, use := c.flow()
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
			r.Leader = r.Desc.Replicas[0].NodeId
			r.Load *= rate * (1 + 0.02*c.rng.NormFloat64())
		}
		for _, job := range c.apply(Plan(&seen)) {
			c.splits += count(job.Kind == placementpb.PlacementJob_KIND_SPLIT)
		}
		c.moves += len(c.finishChanges(MaxForecast))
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
			if len(c.Ranges) != ranges || c.splits != ranges-1 || c.moves > 3*(ranges-1) {
				t.Errorf("%d ranges after %d splits and %d moves", len(c.Ranges), c.splits, c.moves)
			}
			for _, m := range c.usage() {
				if m.Replicas != 1 {
					t.Errorf("node %d has %d replicas", m.NodeID, m.Replicas)
				}
			}
		})
	}
}

func TestALowerDemandMovesNothingBack(t *testing.T) {
	c := newCPUs(t, 9)
	c.pass(Minute)
	c.demand, c.moves = 1000, 0
	if c.pass(10 * Minute); len(c.Ranges) != 3 || c.moves > 0 {
		t.Errorf("%d ranges after %d further moves", len(c.Ranges), c.moves)
	}
}

func TestALoadThatNoBoundaryDividesStaysWhereItIs(t *testing.T) {
	c := newCPUs(t, 9)
	c.Ranges[0].Indivisible = true
	if c.pass(10 * Minute); c.splits+c.moves > 0 {
		t.Errorf("%d splits and %d moves", c.splits, c.moves)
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
