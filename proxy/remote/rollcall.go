package remote

import "slices"

const (
	// overdueTicks after a heartbeat, the next one should have come.
	overdueTicks = 2
	// rollCallTicks is how long a heartbeat counts. That outlasts a failover of the sequencer, which
	// would otherwise make all members ping each other.
	rollCallTicks = 5 * silentTicks
)

// rollCall is the sequencer's last word on which members answer it. It stands in for pings to those
// for which no call waits. The zero value vouches for nobody.
type rollCall struct {
	sequencer uint64
	absent    []uint64
	// left is for how many more ticks it counts.
	left int
}

func (c *rollCall) tick() { c.left = max(c.left-1, 0) }

func (c *rollCall) vouchesFor(node uint64) bool {
	if node == c.sequencer {
		return rollCallTicks-c.left < overdueTicks
	}
	return c.left > 0 && !slices.Contains(c.absent, node)
}

// RollCall takes a heartbeat from the sequencer's node, with the members that do not answer it.
func (r *Ranges) RollCall(sequencer uint64, absent []uint64) {
	r.contacts.mu.Lock()
	defer r.contacts.mu.Unlock()
	r.contacts.roll = rollCall{sequencer, absent, rollCallTicks}
}
