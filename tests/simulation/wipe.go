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
		case n.w.operator.removes(n):
		default:
			n.w.failed(fmt.Errorf("node %d is refused with its own disk: %v", n.index, res.Reason))
		}
	})
}

// remaining returns the nodes that have neither lost their disks nor gone.
func (w *world) remaining() []*simNode {
	return slices.DeleteFunc(slices.Clone(w.nodes), func(n *simNode) bool { return n.wiped || n.gone })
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
	n.introduceWiped(0)
	return nil
}

// introduceWiped introduces the node to those that can be reached, on every tick until it is
// turned away. It is an error if it would begin to vote instead.
func (n *simNode) introduceWiped(ticks int) {
	w := n.w
	n.introduce(ticks)
	switch {
	case n.core.Admission.Admitted():
		w.failed(fmt.Errorf("node %d has lost its disk and is let in", n.index))
	case errors.As(n.core.Members.Excluded(), new(node.BootstrappedError)):
		w.stats.TurnedAway++
	default:
		w.time.after(tickInterval, func() { n.introduceWiped(ticks + 1) })
		return
	}
	w.failedIf(n.close())
}
