package leaders

import (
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
	for round := uint64(1); t.Sleep(t.OnGrid(fitnessInterval)); round++ {
		if !b.Unfit() {
			b.takers.Store(nil)
			continue
		}
		if loads, ok := b.Survey.await(t); ok {
			b.takers.Store(&loads)
			b.giveAway(loads, round)
		}
	}
}

func (b *Balancer) giveAway(loads Loads, round uint64) {
	given := 0
	for _, r := range loads[b.NodeID].Leads {
		to := takerOf(b.Voters(r.RangeId), loads, r.RangeId+round)
		if to == 0 {
			continue
		}
		// If it fails, the next round finds the range again.
		b.Local.Transfer(r.RangeId, to, func(error) {})
		if given++; given == shedAtOnce {
			return
		}
	}
}

// HasTaker reports whether another voter can lead a range in place of this node, or may be able to.
func (b *Balancer) HasTaker(rangeID uint64) bool {
	voters, loads := b.Voters(rangeID), b.takers.Load()
	return len(voters) > 1 && (loads == nil || takerOf(voters, *loads, 0) != 0)
}

// takerOf returns a node with a replica that answers and is fit to lead, or 0. The nodes take
// turns, so one that is still catching up does not keep the range from the others.
func takerOf(replicas []*rangepb.Replica, loads Loads, turn uint64) uint64 {
	var takers []uint64
	for _, r := range replicas {
		if l := loads[r.GetNodeId()]; l != nil && !l.Leaving {
			takers = append(takers, r.GetNodeId())
		}
	}
	if len(takers) == 0 {
		return 0
	}
	return takers[turn%uint64(len(takers))]
}
