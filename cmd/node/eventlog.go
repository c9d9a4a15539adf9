package node

import (
	"github.com/hawser-kv/hawser/internal/eventlog"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// openEventLog needs the meta group and the keyspace.
func openEventLog(c *Core) *eventlog.Log {
	f := c.Frontend
	return eventlog.Open(eventlog.Config{
		NodeID: f.NodeID, ElectionTimeout: f.cfg.electionTimeout(), Replicas: uint32(c.founding.ReplicaTarget(c.cfg.Replicas)),
		Now: f.cfg.Now, Date: f.clock.Date, DB: c.DB, Guard: c.engine.Fault.Write, Members: f.Members.List,
		Sequencer: func() (node, term uint64) {
			term, node = f.Meta.Term(), f.Meta.Leader()
			if !hearsSequencer(f) || f.Meta.Term() != term {
				return 0, 0
			}
			return node, term
		},
		// Only the meta voters watch the others, because watching a member may mean pinging it.
		Watched: func() []*placementpb.Node {
			if _, votes := f.Meta.ReplicaOf(f.NodeID); !votes {
				return nil
			}
			return f.Members.Known()
		},
		Unreachable: f.Keyspace.Ranges.Unreachable,
	})
}
