package node

import (
	"context"

	"github.com/hawser-kv/hawser/background"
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
