package leaders

import (
	"slices"
	"time"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

const (
	// fitnessInterval is how often a node checks whether it should lead at all.
	fitnessInterval = time.Second
	// shedAtOnce bounds the leaders that it gives away after one check.
	shedAtOnce = 64
)

// shed gives the leaders away while this node is unfit to lead.
func (b *Balancer) shed(t *background.Task) {
	offers := map[uint64]uint64{}
	for t.Sleep(t.OnGrid(fitnessInterval)) {
		if !b.Unfit() {
			b.takers.Store(nil)
			clear(offers)
			continue
		}
		if loads, ok := b.Survey.await(t); ok {
			b.takers.Store(&loads)
			b.giveAway(loads, offers)
		}
	}
}

// giveAway offers ranges to other nodes. offers counts the offers of each range.
func (b *Balancer) giveAway(loads Loads, offers map[uint64]uint64) {
	given := 0
	for _, r := range loads[b.NodeID].Leads {
		to := b.takerOf(r.RangeId, loads, offers[r.RangeId])
		if to == 0 {
			continue
		}
		// If it fails, the next round finds the range again.
		offers[r.RangeId]++
		b.Local.Transfer(r.RangeId, to, func(error) {})
		if given++; given == shedAtOnce {
			return
		}
	}
}

// HasTaker reports whether another voter can lead a range in place of this node, or may be able to.
func (b *Balancer) HasTaker(rangeID uint64) bool {
	voters, loads := b.voters(rangeID), b.takers.Load()
	return len(voters) > 1 && (loads == nil || len(fit(nodesOf(voters), *loads)) > 0)
}

// takerOf returns the node that gets the next offer of a range, or 0. Each preferred voter that is ready gets one.
// Then all that are fit take turns, so one that cannot take the range does not keep it from the others.
func (b *Balancer) takerOf(rangeID uint64, loads Loads, offers uint64) uint64 {
	desc := b.Descriptor(rangeID)
	takers := fit(nodesOf(desc.Voters()), loads)
	if preferred := ready(preferredOf(b.Members(), desc.GetStart(), takers), loads); offers < uint64(len(preferred)) {
		takers = preferred
	}
	return inTurn(takers, rangeID+offers)
}

// fit returns those of some nodes that answer and are fit to lead.
func fit(nodes []uint64, loads Loads) []uint64 {
	return slices.DeleteFunc(slices.Clone(nodes), func(id uint64) bool { return loads[id] == nil || loads[id].Leaving })
}

// inTurn returns the node whose turn it is, or 0 if there is none.
func inTurn(nodes []uint64, turn uint64) uint64 {
	if len(nodes) == 0 {
		return 0
	}
	return nodes[turn%uint64(len(nodes))]
}

func nodesOf(replicas []*rangepb.Replica) (nodes []uint64) {
	for _, r := range replicas {
		nodes = append(nodes, r.GetNodeId())
	}
	return nodes
}
