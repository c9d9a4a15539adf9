package node

import (
	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/proxy/inspect"
)

// startInspector starts this server's part in `hawser usage` and `hawser top`. events is nil on a standalone proxy.
func (n *process) startInspector(events *inspect.EventLog) {
	c := n.front
	n.inspector = inspect.New(inspect.Config{
		Meters: c.Policy.Meters, Standalone: events == nil, Name: n.cfg.Name, Release: config.Version, Date: c.clock.Now,
		Members: c.Members.Known, Events: events, TLSFiles: n.tlsFiles, Clients: n.guard,
		Proxies: c.Proxies.List, Revision: c.Router.LocalRevision, Connections: func() uint64 { return uint64(n.clientPlaces.open.Load()) },
	})
	n.inspector.Start(n.tasks)
}

// announceStop adds a clean stop to the cluster's events. The server must still reach the members.
func (n *process) announceStop() {
	if n.fault.Load() == nil && n.front.Members.Excluded() == nil {
		n.inspector.Stopping()
	}
}
