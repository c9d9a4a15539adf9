package simulation

import (
	"errors"
	"fmt"

	"github.com/hawser-kv/hawser/cmd/node"
)

// This file carries what nodes say to decide who takes part. The decisions are the product's.
// Where the members are fixed, only a node with a wiped disk is introduced.

// electionTicks is the default of the nodes.
const electionTicks = 10

// introduceTo introduces the node to another, and reports whether the two may talk.
func (n *simNode) introduceTo(other *simNode) bool {
	answer, err := other.core.Admission.Answer(n.core.Admission.Introduction(other.id()))
	return err == nil && n.core.Admission.Take(other.id(), answer) == nil
}

// introduce asks the nodes whose answer the node waits for, some ticks after its start.
func (n *simNode) introduce(ticks int) {
	for _, id := range n.core.Admission.Awaited() {
		switch other := n.w.nodes[id-1]; {
		case other.up() && !n.w.stream(n.index, other.index).blocked():
			n.introduceTo(other)
		case other.down || ticks >= electionTicks:
			n.core.Admission.Unreachable(id)
		}
	}
}

// seekAdmission introduces the node on every tick while it needs that, and ends it when it
// learns of its removal.
func (n *simNode) seekAdmission(ticks int) {
	n.after(tickInterval, func() {
		n.introduce(ticks)
		switch err := n.core.Members.Excluded(); {
		case err == nil:
			n.seekAdmission(ticks + 1)
		case errors.As(err, new(node.RemovedError)) && n.w.operator.removes(n):
			n.w.failedIf(n.stopForGood())
		default:
			n.w.failed(fmt.Errorf("node %d is excluded: %w", n.index, err))
		}
	})
}

// knows reports whether the node has another among its members.
func (n *simNode) knows(other *simNode) bool { return n.core.Members.List().Get(other.id()) != nil }

// meets reports whether two nodes connect. Either dials the other if it knows it.
func (n *simNode) meets(other *simNode) bool {
	if n.w.operator == nil {
		return true
	}
	met := n.knows(other) && n.introduceTo(other)
	return other.knows(n) && other.introduceTo(n) && met
}

// nodeOf returns the index of the node with a replica, or -1 if this node cannot reach it. While
// the members are fixed, replicas are numbered as the nodes are, from 1.
func (n *simNode) nodeOf(group, replica uint64) int {
	if n.addresses == nil {
		return int(replica) - 1
	}
	id := n.addresses.Node(group, replica)
	if n.core.Members.List().Get(id) == nil || id > uint64(len(n.w.nodes)) {
		return -1
	}
	return int(id) - 1
}

// accepts reports whether the node takes a Raft message of a replica on another node.
func (n *simNode) accepts(from int, group, replica uint64) bool {
	sender := n.w.nodes[from]
	return n.addresses == nil || n.core.Admission.Admitted() && n.knows(sender) && n.addresses.Heard(group, replica, sender.id())
}
