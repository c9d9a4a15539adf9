package node

import "github.com/hawser-kv/hawser/proxy/inspect"

// startInspector starts this server's part in `hawser usage` and `hawser top`. events is nil on a standalone proxy.
func (n *process) startInspector(events *inspect.EventLog) *inspect.Inspector {
	c := n.front
	inspector := inspect.New(inspect.Config{Meters: c.Policy.Meters, Standalone: events == nil, Name: n.cfg.Name, Members: c.Members.Known, Events: events.List, TLSFiles: n.tlsFiles})
	n.background(func() { inspector.Run(n.stopping) })
	return inspector
}
