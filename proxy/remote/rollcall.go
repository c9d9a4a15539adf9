package remote

import (
	"slices"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

// overdueTicks after a heartbeat, the next one should have come.
const overdueTicks = 2

// rollCall is the sequencer's last word on which members answer it. It stands in for pings to those
// for which no call waits. In a large cluster it counts until the next: one that is overloaded and has lost its
// sequencer would not recover if all members began to ping each other. In a small one, where heartbeats bring
// only news, it counts within its session and while the sequencer is heard. The zero value vouches for nobody.
type rollCall struct {
	sequencer uint64
	absent    []uint64
	// taken: there has been one, age ticks ago.
	taken bool
	age   int
}

// vouchesFor reports whether a node needs no ping.
func (c *rollCall) vouchesFor(node uint64) bool {
	if node == c.sequencer {
		return c.age < overdueTicks
	}
	return c.taken && !slices.Contains(c.absent, node)
}

// smallLocked reports whether the members are known, and so few that all are in the meta group.
func (cs *contacts) smallLocked() bool {
	return len(cs.members) > 0 && len(cs.members) <= placementpb.MaxMetaVoters
}

// hears reports whether the sequencer is on this node, or has sent a Raft message since the last tick.
func (cs *contacts) hears(sequencer uint64) bool {
	before := cs.fromSequencer
	cs.fromSequencer = cs.r.cfg.Received(sequencer)
	return sequencer == cs.r.cfg.NodeID || cs.fromSequencer != before
}

// RollCall takes a heartbeat from the sequencer's node, with the members that do not answer it.
func (r *Ranges) RollCall(sequencer uint64, absent []uint64) {
	r.contacts.mu.Lock()
	defer r.contacts.mu.Unlock()
	r.contacts.roll = rollCall{sequencer: sequencer, absent: absent, taken: true}
}
