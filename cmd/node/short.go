package node

import (
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

const (
	// roomInterval is how often a node looks whether it should lead at all.
	roomInterval = time.Second
	// givenAtOnce bounds the ranges that it gives away each time.
	givenAtOnce = 64
)

// unfitToLead reports whether a node should not lead: its disk stands still or has too little
// room, or it lacks file descriptors or memory. As a leader it would refuse requests that others
// can serve, or keep them waiting.
func unfitToLead(c *Core) bool { return c.LowSpace() || c.engine.IsShort() || diskStands(c) }

// diskStands reports whether the disk has not answered for an election timeout, or for longer
// while it writes a large entry.
func diskStands(c *Core) bool {
	timeout := c.cfg.electionTimeout()
	return c.pulse.stands(timeout) && c.pulse.stands(timeout+time.Duration(c.Store.SlackTicks())*c.cfg.Store.TickInterval)
}

// giveLeaders checks that the disk answers. While it does not, the balancer gives the leaders away.
func (n *Node) giveLeaders() {
	c := n.core
	c.pulse.ended = func() uint64 { s := c.Store.Stats(); return s.Syncs - uint64(s.Syncing) }
	// An empty record: the smallest write that there is.
	c.pulse.sync = func() error {
		return c.engine.Fault.Write(func() error { return c.DB.LogData(nil, pebble.Sync) })
	}
	stood := false
	t := time.NewTicker(roomInterval)
	defer t.Stop()
	for {
		select {
		case <-n.stopping:
			return
		case <-t.C:
		}
		c.pulse.look(n.background)
		stands := diskStands(c)
		if stands != stood {
			message := "disk stall ended"
			if stands {
				message = "disk stall detected; transferring leadership to other nodes"
			}
			n.log.Warn(message, zap.Bool("stands-still", stands))
			stood = stands
		}
	}
}

// giveTo hands ranges over to nodes that take them.
func (c *Core) giveTo(loads map[uint64]*placementpb.NodeLoad, look uint64) {
	given := 0
	for _, r := range loads[c.NodeID].Leads {
		to := takerOf(c.replicasOf(r.RangeId), loads, r.RangeId+look)
		if to == 0 {
			continue
		}
		// Where it fails the next look finds the range again.
		c.Ranges.Leaders.Transfer(r.RangeId, to, func(error) {})
		if given++; given == givenAtOnce {
			return
		}
	}
}

// takers knows which nodes can lead while this one is unfit to. Safe for concurrent use.
type takers struct {
	// loads is nil until the nodes have been asked, which takes about a second.
	loads atomic.Pointer[nodeLoads]
}

// has reports whether another of a range's voters can lead it, or may.
func (t *takers) has(voters []*rangepb.Replica) bool {
	loads := t.loads.Load()
	return len(voters) > 1 && (loads == nil || takerOf(voters, *loads, 0) != 0)
}

// takerOf returns a node with a replica that answers and is not short itself, 0 if there is none. Each
// has its turn: one that is still catching up does not keep the range from the others.
func takerOf(replicas []*rangepb.Replica, loads map[uint64]*placementpb.NodeLoad, turn uint64) uint64 {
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
