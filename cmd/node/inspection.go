package node

import (
	"github.com/hawser-kv/hawser/proxy/inspect"
)

// startInspector starts this server's part in `hawser usage` and `hawser top`.
func (n *process) startInspector(standalone bool) *inspect.Inspector {
	c := n.front
	inspector := inspect.New(inspect.Config{Meters: c.Policy.Meters, Standalone: standalone, Name: n.cfg.Name, Members: c.Members.Known, Events: c.events.List})
	n.background(func() { inspector.Run(n.stopping) })
	return inspector
}
