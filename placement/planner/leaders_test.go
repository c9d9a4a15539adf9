package planner

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// cluster is who leads what, for a plan that is carried out at once.
type cluster struct {
	plan  *Leaders
	now   time.Time
	loads map[uint64]*placementpb.NodeLoad
	// replicas are the nodes that have a range; all have one that is not named.
	replicas map[uint64][]uint64
}

// newCluster has nodes from 1 on that lead so many ranges each.
func newCluster(leads ...int) *cluster {
	c := &cluster{plan: NewLeaders(Config{Calm: time.Minute}, noCopies), now: time.Unix(1e9, 0), loads: map[uint64]*placementpb.NodeLoad{}, replicas: map[uint64][]uint64{}}
	id := uint64(0)
	for i, n := range leads {
		load := &placementpb.NodeLoad{}
		for range n {
			id++
			load.Leads = append(load.Leads, &placementpb.LedRange{RangeId: id, Term: 1})
		}
		c.loads[uint64(i+1)] = load
	}
	return c
}

func (c *cluster) replicasOf(id uint64) (replicas []*rangepb.Replica) {
	nodes := c.replicas[id]
	if nodes == nil {
		for node := range c.loads {
			nodes = append(nodes, node)
		}
	}
	for _, node := range nodes {
		replicas = append(replicas, &rangepb.Replica{NodeId: node, ReplicaId: node})
	}
	return replicas
}

// look shows the plan the nodes after a time. The move is zero if there is none.
func (c *cluster) look(after time.Duration) Move {
	c.now = c.now.Add(after)
	m, _ := c.plan.Observe(c.now, c.loads, c.replicasOf)
	return m
}

// carry does what the plan says.
func (c *cluster) carry(t *testing.T, m Move) {
	t.Helper()
	from, to := c.loads[m.From], c.loads[m.To]
	i := slices.IndexFunc(from.GetLeads(), func(r *placementpb.LedRange) bool { return r.RangeId == m.RangeID })
	if i < 0 || !slices.ContainsFunc(c.replicasOf(m.RangeID), func(r *rangepb.Replica) bool { return r.NodeId == m.To }) {
		t.Fatalf("%+v cannot be done", m)
	}
	to.Leads = append(to.Leads, from.Leads[i])
	from.Leads = slices.Delete(from.Leads, i, i+1)
}

func (c *cluster) counts() string {
	counts := make([]int, len(c.loads))
	for id, load := range c.loads {
		counts[id-1] = len(load.Leads)
	}
	return fmt.Sprint(counts)
}

// Leaders even out, one at a time, and then nothing moves. What is uneven by little stays:
// nobody would notice the difference, and everybody the moves.
func TestLeadersEvenOut(t *testing.T) {
	for _, tc := range []struct {
		name     string
		leads    []int
		replicas map[uint64][]uint64
		want     string
		moves    int
	}{
		{name: "nothing is led", leads: []int{0, 0, 0}, want: "[0 0 0]"},
		{name: "one node", leads: []int{9}, want: "[9]"},
		{name: "one range", leads: []int{1, 0, 0}, want: "[1 0 0]"},
		{name: "after a start", leads: []int{3, 0, 0}, want: "[1 1 1]", moves: 2},
		{name: "a node is back", leads: []int{15, 0, 15}, want: "[10 10 10]", moves: 10},
		{name: "even", leads: []int{3, 4, 3}, want: "[3 4 3]"},
		{name: "uneven by little", leads: []int{30, 24, 27}, want: "[30 24 27]"},
		{name: "uneven by more", leads: []int{30, 23, 27}, want: "[27 26 27]", moves: 3},
		{name: "no replicas elsewhere", leads: []int{4, 0, 0}, want: "[3 1 0]", moves: 1,
			replicas: map[uint64][]uint64{1: {1}, 2: {1}, 3: {1}, 4: {1, 2}}},
	} {
		t.Run(tc.name, func(t *testing.T) {
			c := newCluster(tc.leads...)
			c.replicas = tc.replicas
			c.look(0)
			moved := 0
			for m := c.look(time.Minute); m != (Move{}); m = c.look(time.Second) {
				c.carry(t, m)
				moved++
			}
			if got := c.counts(); got != tc.want || moved != tc.moves {
				t.Errorf("%s after %d moves, want %s after %d", got, moved, tc.want, tc.moves)
			}
		})
	}
}

// While nodes come and go nothing moves, and a node that leaves gets nothing.
func TestNothingMovesWhileNodesComeAndGo(t *testing.T) {
	c := newCluster(6, 0, 0)
	quiet := func(what string, after time.Duration) {
		t.Helper()
		if m := c.look(after); m != (Move{}) {
			t.Errorf("%s: %+v", what, m)
		}
	}
	quiet("the first look", 0)
	quiet("soon after it", 59*time.Second)
	gone := c.loads[3]
	delete(c.loads, 3)
	quiet("a node is gone", time.Second)
	quiet("it may come back", 59*time.Second)
	c.loads[3] = gone
	quiet("it is back", time.Second)
	gone.Leaving = true
	quiet("it leaves", 59*time.Second)
	for m := c.look(time.Minute); m != (Move{}); m = c.look(time.Second) {
		c.carry(t, m)
	}
	if got := c.counts(); got != "[3 3 0]" {
		t.Errorf("without the third node: %s", got)
	}
}

// A range that is not handed over does not keep the others from it, and has its turn again.
func TestRangeThatIsKeptIsLeftAlone(t *testing.T) {
	c := newCluster(3, 0)
	c.look(0)
	first := c.look(time.Minute)
	c.plan.Kept(first)
	if next := c.look(time.Second); next == (Move{}) || next.RangeID == first.RangeID {
		t.Errorf("after %+v was kept: %+v", first, next)
	}
	for range keptLooks {
		c.look(time.Second)
	}
	if again := c.look(time.Second); again != first {
		t.Errorf("much later: %+v, want %+v", again, first)
	}
}

// Of two nodes that believe to lead a range the one of the higher term does.
func TestOldLeaderDoesNotCount(t *testing.T) {
	c := newCluster(2, 0, 0)
	for _, r := range c.loads[1].Leads {
		c.loads[r.RangeId+1].Leads = []*placementpb.LedRange{{RangeId: r.RangeId, Term: 2}}
	}
	c.look(0)
	if m := c.look(time.Minute); m != (Move{}) {
		t.Errorf("%+v", m)
	}
}

// Whatever leads what, it comes to an end, where no move brings two nodes closer; and the
// same nodes give the same moves.
func TestSpreadingEnds(t *testing.T) {
	for seed := range uint64(300) {
		rnd := rand.New(rand.NewPCG(seed, 0))
		leads := make([]int, 1+rnd.IntN(6))
		for i := range leads {
			leads[i] = rnd.IntN(30)
		}
		build := func() *cluster {
			rnd := rand.New(rand.NewPCG(seed, 1))
			c := newCluster(leads...)
			for node, n := range leads {
				for range n {
					id := uint64(len(c.replicas) + 1)
					nodes := []uint64{uint64(node + 1)}
					for _, other := range rnd.Perm(len(leads))[:min(2, len(leads))] {
						nodes = append(nodes, uint64(other+1))
					}
					c.replicas[id] = nodes
				}
			}
			c.look(0)
			return c
		}
		a, b := build(), build()
		for looks := 0; ; looks++ {
			m := a.look(time.Minute)
			if same := b.look(time.Minute); m != same {
				t.Fatalf("seed %d: %+v and %+v", seed, m, same)
			}
			if m == (Move{}) {
				break
			}
			a.carry(t, m)
			b.carry(t, m)
			if looks > 1000 {
				t.Fatalf("seed %d: no end: %s", seed, a.counts())
			}
		}
	}
}

func noCopies(uint64) bool { return false }
