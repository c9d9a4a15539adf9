package node

import (
	"context"
	"slices"

	"github.com/hawser-kv/hawser/internal/background"
)

// leave transfers what this node leads. Clients feel an election for each group, and no error. It
// gives up when too few nodes are left for a sequencer, because none can lead then.
func (n *Node) leave(ctx context.Context) {
	c := n.core
	if c.Members.Alone() || n.cutOff() || c.Err() != nil || c.Members.WasRemoved() {
		return
	}
	left := make(chan struct{})
	g := background.NewGroup(background.System{})
	defer g.Wait()
	defer g.Stop()
	g.Go(func(t *background.Task) {
		defer close(left)
		c.Leaders.Leave(t)
	})
	n.awaitOthers(ctx, left)
}

// cutOff reports whether Raft messages reach too few of the meta group's voters for a sequencer.
func (n *Node) cutOff() bool {
	return areFew(n.core.NodeID, *n.peering.voters.Load(), n.peering.Linked)
}

// areFew reports whether a node and those that it is linked with are no majority of the voters.
func areFew(self uint64, voters []uint64, linked func(node uint64) bool) bool {
	reached := slices.DeleteFunc(slices.Clone(voters), func(id uint64) bool { return id != self && !linked(id) })
	return len(reached) <= len(voters)/2
}

// awaitOthers waits for work that needs other nodes. It gives up when this one is cut off or its store
// fails, and reports whether ctx has ended the wait.
func (n *Node) awaitOthers(ctx context.Context, done <-chan struct{}) (late bool) {
	for !n.cutOff() {
		select {
		case <-n.peering.relinked:
		case <-done:
			return false
		case <-n.core.Store.Failed():
			return false
		case <-ctx.Done():
			return true
		}
	}
	return false
}

// awaitForwardedWrites waits until other nodes have forwarded no write for a heartbeat interval, but
// at most an election timeout. They learn of the new leaders a moment late, and cannot tell the
// outcome of a write whose connection closes.
func (n *Node) awaitForwardedWrites(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, n.cfg.ElectionTimeout)
	defer cancel()
	for seen := uint64(0); seen != n.core.Remote.WriteActivity(); {
		seen = n.core.Remote.WriteActivity()
		if !background.Sleep(ctx, n.cfg.HeartbeatInterval) {
			return
		}
	}
}
