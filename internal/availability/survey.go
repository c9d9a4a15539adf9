// Package availability finds out what in a cluster is unavailable, why, and what to do about it.
//
// A [Survey] is what the nodes say about themselves, so its diagnosis needs no sequencer. The admin
// service takes one for each status. A [Monitor] takes them while something is wrong, for the log,
// the metrics and the health checks. No request depends on a diagnosis, which may be out of date.
package availability

import (
	"cmp"
	"iter"
	"slices"

	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// Survey is what one server has found out about its cluster.
type Survey struct {
	Members *placementpb.NodeList
	// MetaVoters are the nodes that vote in the meta group, or nil if they are unknown.
	MetaVoters []uint64
	// Ranges is the directory, as last seen.
	Ranges []*rangepb.RangeDescriptor
	// Loads has the nodes that answered.
	Loads map[uint64]*placementpb.NodeLoad
	// Serving: the sequencer answers this server.
	Serving bool
}

// RangeState is the state of a range's voters.
type RangeState struct {
	Desc *rangepb.RangeDescriptor
	// Of the Voters that answer and are not corrupt, Working have applied the range's last writes,
	// and CaughtUp are on a node that is not catching up and whose disk is not stalled.
	Voters, Working, CaughtUp int

	// The nodes whose votes do not count. A replica that waits is behind if another has applied
	// more, or if its node is unfit and another is not. So during an election none is.
	down, corrupt, behind []uint64
}

// Majority returns the size of the range's quorum.
func (x RangeState) Majority() int { return x.Voters/2 + 1 }

// Reason returns why the range has no quorum, or "" if it has one.
func (x RangeState) Reason() Reason {
	switch {
	case !x.hasQuorumWithout(x.down):
		return NodesDown
	case !x.hasQuorumWithout(slices.Concat(x.down, x.corrupt)):
		return ReplicaCorrupt
	case !x.hasQuorumWithout(slices.Concat(x.down, x.corrupt, x.behind)):
		return ReplicaBehind
	}
	return ""
}

func (x RangeState) hasQuorumWithout(nodes []uint64) bool {
	return x.Desc.IsQuorum(func(r *rangepb.Replica) bool { return !slices.Contains(nodes, r.NodeId) })
}

// excuses reports whether a range without a quorum would still have none if a node were caught up.
// Nothing is known of a node that did not answer: it may have returned since.
func (x RangeState) excuses(node uint64) bool {
	return !slices.Contains(x.down, node) && (x.Reason() != ReplicaBehind || !slices.Contains(x.behind, node))
}

// RangeStates returns the state of each range.
func (s Survey) RangeStates() iter.Seq[RangeState] { return s.statesOf(s.Ranges) }

// knowsLag reports whether it means anything that a replica waits. It does while a sequencer serves or
// has a fence. Otherwise ranges need not elect leaders, and nothing says what a replica should have.
func (s Survey) knowsLag() bool {
	for _, load := range s.Loads {
		if len(load.Fence.GetRanges()) > 0 {
			return true
		}
	}
	return s.Serving
}

// catchingUp returns the nodes that are known to be catching up. Until the sequencer serves, any node
// may wait for writes that were in flight, so only one that is behind another replica counts.
func (s Survey) catchingUp() map[uint64]bool {
	nodes := make(map[uint64]bool)
	if s.Serving {
		for node, load := range s.Loads {
			nodes[node] = load.CatchingUp
		}
		return nodes
	}
	for x := range s.RangeStates() {
		for _, node := range x.behind {
			nodes[node] = s.Loads[node].CatchingUp
		}
	}
	return nodes
}

type replicaID struct{ rangeID, id uint64 }

// statesOf returns the state of each of the given ranges.
func (s Survey) statesOf(ranges []*rangepb.RangeDescriptor) iter.Seq[RangeState] {
	corrupt := make(map[replicaID]bool)
	for _, load := range s.Loads {
		for _, c := range load.CorruptReplicas {
			corrupt[replicaID{c.RangeId, c.ReplicaId}] = true
		}
	}
	knowsLag := s.knowsLag()
	return func(yield func(RangeState) bool) {
		for _, d := range ranges {
			if !yield(s.stateOf(d, corrupt, knowsLag)) {
				return
			}
		}
	}
}

// newest returns a descriptor with the latest replica set that one of its replicas has applied.
func (s Survey) newest(d *rangepb.RangeDescriptor) *rangepb.RangeDescriptor {
	for _, r := range d.Replicas {
		own := s.Loads[r.NodeId].GetUnreported()
		i, found := slices.BinarySearchFunc(own, d.RangeId, func(o *rangepb.RangeDescriptor, id uint64) int { return cmp.Compare(o.RangeId, id) })
		if found && own[i].Epoch == d.Epoch && own[i].ReplicaSetVersion > d.ReplicaSetVersion {
			d = own[i]
		}
	}
	return d
}

// stateOf returns the state of a range under its newest replica set. A voter that the directory does
// not record as one reports no lag, so it is no evidence against a replica that is ahead of another.
// Without knowsLag, no replica counts as waiting.
func (s Survey) stateOf(recorded *rangepb.RangeDescriptor, corrupt map[replicaID]bool, knowsLag bool) RangeState {
	type stalled struct {
		node  uint64
		at    *placementpb.StalledReplica
		unfit bool
	}
	var waiting []stalled
	d, anyCurrent := s.newest(recorded), false
	voters := d.Voters()
	x := RangeState{Desc: d, Voters: len(voters)}
	for _, voter := range voters {
		load := s.Loads[voter.NodeId]
		switch {
		case load == nil:
			x.down = append(x.down, voter.NodeId)
			continue
		case corrupt[replicaID{d.RangeId, voter.ReplicaId}]:
			x.corrupt = append(x.corrupt, voter.NodeId)
			continue
		case !load.CatchingUp && !load.DiskStalled:
			x.CaughtUp++
		}
		if at := stalledAt(load, d.RangeId); at != nil && knowsLag {
			waiting = append(waiting, stalled{voter.NodeId, at, load.Leaving})
		} else {
			x.Working++
			anyCurrent = anyCurrent || recorded.HasVoterOn(voter.NodeId)
		}
	}
	for _, w := range waiting {
		ahead := func(other stalled) bool { return precedes(w.at, other.at) || w.unfit && !other.unfit }
		passed := func(other stalled) bool { return precedes(other.at, w.at) }
		if anyCurrent || x.Working > 0 && !slices.ContainsFunc(waiting, passed) || slices.ContainsFunc(waiting, ahead) {
			x.behind = append(x.behind, w.node)
		}
	}
	return x
}

// stalledAt returns where a node's replica of a range waits, or nil.
func stalledAt(load *placementpb.NodeLoad, rangeID uint64) *placementpb.StalledReplica {
	i, waits := slices.BinarySearchFunc(load.StalledReplicas, rangeID, func(p *placementpb.StalledReplica, id uint64) int {
		return cmp.Compare(p.RangeId, id)
	})
	if !waits {
		return nil
	}
	return load.StalledReplicas[i]
}

func precedes(a, b *placementpb.StalledReplica) bool {
	return cmp.Or(cmp.Compare(a.Epoch, b.Epoch), cmp.Compare(a.Resolved, b.Resolved)) < 0
}
