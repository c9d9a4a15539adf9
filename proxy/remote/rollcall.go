package remote

import "slices"

// overdueTicks after a heartbeat, the next one should have come.
const overdueTicks = 2

// rollCall is the sequencer's last word on which members answer it. It stands in for pings to those
// for which no call waits. It counts until the next: an overloaded cluster that has lost its sequencer
// would not recover if all members began to ping each other. The zero value vouches for nobody.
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

// RollCall takes a heartbeat from the sequencer's node, with the members that do not answer it.
func (r *Ranges) RollCall(sequencer uint64, absent []uint64) {
	r.contacts.mu.Lock()
	defer r.contacts.mu.Unlock()
	r.contacts.roll = rollCall{sequencer: sequencer, absent: absent, taken: true}
}
