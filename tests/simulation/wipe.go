package simulation

import (
	"errors"
	"fmt"
	"slices"

	"github.com/hawser-kv/hawser/cmd/node"
	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/placement/membership"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// register puts the node on record with the name of its data directory, as a server does
// at each start.
func (n *simNode) register() {
	self := &placementpb.Node{NodeId: n.id(), Name: fmt.Sprint("n", n.index), PeerUrls: []string{peerURL(n.id())}, Incarnation: n.core.Incarnation()}
	self.ChangeLabels(n.labels())
	n.tasks.group.Go(func(t *background.Task) {
		if err := n.core.Join(t, self); err != nil && !t.Stopped() && !n.w.operator.removes(n) && (n.pod == nil || !node.MustRejoin(err)) {
			n.w.failed(fmt.Errorf("node %d is refused with its own disk: %w", n.index, err))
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
		return at.down || len(at.core.Placement.Members().Get(n.id()).GetIncarnation()) == 0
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
	life := n.life
	n.tasks = n.newTasks(life)
	core, err := node.OpenCore(n.config())
	if err != nil {
		return fmt.Errorf("start of node %d on an empty disk: %w", n.index, err)
	}
	n.core = core
	w, g := n.w, n.tasks.group
	core.Admission.Start(g, n.carry)
	g.Every(tickInterval, func(*background.Task) {
		if core.Admission.Admitted() {
			w.failed(fmt.Errorf("node %d has lost its disk and is let in", n.index))
		}
	})
	core.Members.Start(g, func(why error) {
		if core.Admission.Admitted() || !errors.As(why, new(membership.BootstrappedError)) {
			w.failed(fmt.Errorf("node %d has lost its disk, and ends late or for another reason: %w", n.index, why))
		}
		n.after(0, func() {
			w.stats.TurnedAway++
			w.failedIf(n.close())
		})
	})
	return nil
}
