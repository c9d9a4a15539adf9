package remote

import "slices"

// headStart is how many more calls in flight a preferred node may have before reads go to another
// replica. Such a node saves a round trip.
const headStart = 2

// lessBusy returns the voter of a range that has the fewest of this node's calls in flight, if that is
// more than lead below the calls of first. Otherwise it returns first. So reads follow the queues of
// the replicas, whatever causes them.
func (r *Ranges) lessBusy(rangeID, first uint64, lead int64) uint64 {
	if first == r.cfg.NodeID {
		return first
	}
	best, fewest := first, r.contacts.get(first).sent()-lead
	if fewest <= 0 {
		return first
	}
	slow, spared := r.knownOf(rangeID).slow, r.spared()
	voters := r.cfg.Descriptor(rangeID).Voters()
	for i := range voters {
		// Nodes begin at different replicas, or all would break ties alike.
		node := voters[(r.cfg.NodeID+uint64(i))%uint64(len(voters))].GetNodeId()
		if node == r.cfg.NodeID || node == spared || slices.Contains(slow, node) || r.Unreachable(node) {
			continue
		}
		if calls := r.contacts.get(node).sent(); calls < fewest {
			best, fewest = node, calls
		}
	}
	return best
}

// spared returns the node that gets this one's reads only if no other can, or 0. That is the sequencer's, while this node is
// a member and short of CPU: all members then keep it busy with their queries, and every read waits for it.
func (r *Ranges) spared() (node uint64) {
	if r.cfg.Local == nil || r.cfg.Pacer.CycleLength() == 0 {
		return 0
	}
	return r.cfg.Home()
}

// sent counts the calls in flight that have left this node. Gets that wait for the same batch thus
// choose the same replica, and share a message.
func (c *contact) sent() int64 {
	calls := c.calls.Load()
	if link, _ := c.peer(); calls > 0 {
		if p, ok := link.(*grpcPeer); ok {
			calls -= int64(p.writes.queued())
		}
	}
	return calls
}
