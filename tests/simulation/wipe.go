package simulation

import (
	"errors"
	"fmt"
	"slices"

	"github.com/hawser-kv/hawser/cmd/node"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// register puts the node on record with the name of its data directory, as a server does
// at each start.
func (n *simNode) register() {
	life := n.life
	self := &placementpb.Node{NodeId: n.id(), Name: fmt.Sprint("n", n.index), Incarnation: n.core.Incarnation()}
	n.core.Client.Register(self, func(res *placementpb.NodeResult, err error) {
		switch {
		case n.life != life || err != nil || !res.Refused:
		case res.Reason == placementpb.RefusalReason_REFUSAL_REASON_NOT_SERVING:
			n.after(tickInterval, n.register)
		default:
			n.w.failed(fmt.Errorf("node %d is refused with its own disk: %v", n.index, res.Reason))
		}
	})
}

// remaining returns the nodes that have not lost their disks.
func (w *world) remaining() []*simNode {
	return slices.DeleteFunc(slices.Clone(w.nodes), func(n *simNode) bool { return n.wiped })
}

// wipe has a node crash and lose its disk, if every group keeps a majority and all other
// nodes have it on record.
func (w *world) wipe(n *simNode) error {
	nodes := w.remaining()
	if w.stats.Wiped >= (w.replicas()-1)/2 || slices.ContainsFunc(nodes, func(at *simNode) bool {
		return at.down || len(at.core.Placement.Nodes().Get(n.id()).GetIncarnation()) == 0
	}) {
		return nil
	}
	w.stats.Wiped++
	w.stats.Crashes++
	n.wiped = true
	return n.crash()
}

// startWiped opens the node on an empty disk, which names the new data directory. The node
// takes part in nothing before the others have answered, so for the world it stays down.
func (n *simNode) startWiped() error {
	n.life++
	n.disk, n.peers = newDisk(), newPeers(n)
	core, err := node.OpenCore(n.config())
	if err != nil {
		return fmt.Errorf("start of node %d on an empty disk: %w", n.index, err)
	}
	n.core = core
	return errors.Join(n.introduce(core.Incarnation(), map[int]bool{}), n.close())
}

// introduce asks the nodes that can be reached whether they know this one with another data
// directory, again and again until one does. It is an error if before that so many have
// agreed that a server would begin to vote (cmd/node/admission.go).
func (n *simNode) introduce(incarnation []byte, agreed map[int]bool) error {
	w := n.w
	for _, at := range w.nodes {
		if !at.up() || agreed[at.index] || w.stream(n.index, at.index).blocked() {
			continue
		}
		if at.core.KnowsOther(n.id(), incarnation) {
			w.stats.TurnedAway++
			return nil
		}
		agreed[at.index] = true
	}
	if len(agreed) >= len(w.nodes)/2 {
		return fmt.Errorf("node %d has lost its disk and is let in by nodes %v", n.index, agreed)
	}
	w.time.after(tickInterval, func() { w.failedIf(n.introduce(incarnation, agreed)) })
	return nil
}
