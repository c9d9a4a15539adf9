package node

import (
	"context"

	"github.com/hawser-kv/hawser/internal/background"
)

// leave transfers what this node leads. Clients feel an election for each group, and no error. It
// gives up when too few nodes are left for a sequencer, because none can lead then.
func (n *Node) leave(ctx context.Context) {
	c := n.core
	if c.Members.Alone() || n.peering.others.few() || c.Err() != nil || c.Members.WasRemoved() {
		return
	}
	few := n.peering.others.becomeFew()
	left := make(chan struct{})
	g := background.NewGroup(background.System{})
	defer g.Wait()
	defer g.Stop()
	g.Go(func(t *background.Task) {
		defer close(left)
		c.Leaders.Leave(t)
	})
	select {
	case <-left:
	case <-few:
	case <-ctx.Done():
	case <-c.Store.Failed():
	}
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
