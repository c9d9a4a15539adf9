package simulation

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/hawser-kv/hawser/range/peernet/route"
)

// cutWorld is a cluster under load in which each of the first three nodes leads a range.
type cutWorld struct {
	*calm
	*progress
	sequencer int
}

func newCutWorld(t *testing.T, seed uint64, nodes int, plant Plant) cutWorld {
	w, err := newWorld(Options{
		Seed: seed, Nodes: nodes, Shards: 1, Drift: 10, Plant: plant, Boundaries: [][]byte{[]byte("b"), []byte("c")},
		Network: NetworkOptions{MinDelay: time.Millisecond, MaxDelay: 5 * time.Millisecond},
	})
	must(t, err)
	t.Cleanup(func() { must(t, w.close()) })
	w.useRelays()
	c := &calm{world: w, syncing: map[[2]int]bool{}}
	first := w.nodes[0].core
	must(t, c.until("the start", 10*time.Second, func() bool { return first.Router.Directory() != nil }))
	p := w.checkProgress("a", "b", "c")
	must(t, c.until("leaders", 10*time.Second, func() bool { return len(c.leaders()) == 3 }))
	for i, key := range []string{"a", "b", "c"} {
		id := first.Router.Directory().Lookup([]byte(key)).RangeId
		if at := c.leaders()[id]; at != i {
			w.nodes[at].core.Ranges.Leaders.Transfer(id, w.nodes[i].id(), func(err error) { must(t, err) })
		}
		must(t, c.until("a transfer", 10*time.Second, func() bool { at, ok := c.leaders()[id]; return ok && at == i }))
	}
	must(t, c.pass(electionTimeout/2+w.upTo(electionTimeout/2)))
	p.slowest = 0
	return cutWorld{c, p, int(first.Meta.Leader() - 1)}
}

// node returns the index of the node at a distance from the sequencer's.
func (c cutWorld) node(distance int) int { return (c.sequencer + distance) % len(c.nodes) }

func (c cutWorld) terms() (sum uint64) {
	for _, n := range c.nodes {
		sum += n.core.Meta.Term()
		for _, l := range n.core.Ranges.Leads() {
			sum += l.Term
		}
	}
	return sum
}

// While any one link stays cut, and when it heals, every node serves all keys without an error or an
// election.
func TestProgressWhileALinkIsCut(t *testing.T) {
	if testing.Short() {
		t.Skip("make test-long runs it")
	}
	type cut struct {
		nodes, from, to int
		bothWays        bool
	}
	cuts := []cut{{5, 0, 1, true}, {5, 1, 2, false}}
	for a := range 3 {
		cuts = append(cuts, cut{3, a, a + 1, true}, cut{3, a, a + 1, false}, cut{3, a + 1, a, false})
	}
	for seed, cut := range cuts {
		t.Run(fmt.Sprintf("%+v", cut), func(t *testing.T) {
			t.Parallel()
			c := newCutWorld(t, uint64(seed+1), cut.nodes, NoPlant)
			from, to, terms := c.node(cut.from), c.node(cut.to), c.terms()
			if c.net.block(from, to); cut.bothWays {
				c.net.block(to, from)
			}
			must(t, c.pass(progressWithin+2*electionTimeout))
			c.net.heal()
			must(t, c.pass((route.RecoveryTicks+5)*electionTimeout/route.TicksPerElection))
			t.Logf("the slowest request took %v", c.slowest)
			must(t, errors.Join(c.errors...))
			if len(c.stalls) > 0 {
				t.Errorf("no progress within %v: %v", progressWithin, c.stalls)
			}
			if c.terms() != terms {
				t.Error("there was an election")
			}
			if c.net.relays.via(from, to) >= 0 || c.net.relays.via(to, from) >= 0 {
				t.Error("the healed link is still relayed")
			}
		})
	}
}

// Without relays, the two nodes beside the sequencer cannot write to each other's ranges. They read
// and watch them through the third node, after an election timeout.
func TestMissingRelayIsNoticed(t *testing.T) {
	c := newCutWorld(t, 1, 3, NoRelay)
	c.net.isolate(c.node(1), c.node(2))
	must(t, c.pass(progressWithin+2*electionTimeout))
	for _, node := range []int{c.node(1), c.node(2)} {
		for what, want := range map[activity]bool{putting: true, listing: false, watching: false} {
			if c.stalls[stall{node, what}] != want {
				t.Errorf("a stalled %s on node %d: want %t in %v", what, node, want, c.stalls)
			}
		}
	}
}
