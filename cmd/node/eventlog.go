package node

import (
	"slices"

	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proxy/inspect"
)

// openEventLog needs the meta group and the keyspace.
func openEventLog(c *Core) *inspect.EventLog {
	f := c.Frontend
	return inspect.OpenEventLog(inspect.EventLogConfig{
		NodeID: f.NodeID, ElectionTimeout: f.cfg.electionTimeout(), Replicas: uint32(c.founding.ReplicaTarget(c.cfg.Replicas)),
		Now: f.cfg.Now, Date: f.clock.Date, DB: c.DB, Guard: c.engine.Fault.Write, Members: f.Members.List,
		Sequencer: func() (node, term uint64) {
			term, node = f.Meta.Term(), f.Meta.Leader()
			if !hearsSequencer(f) || f.Meta.Term() != term {
				return 0, 0
			}
			return node, term
		},
		// The sequencer's node tracks every member for its diagnosis of outages. No other begins to ping one for this.
		Watched: func() []*placementpb.Node {
			if _, votes := f.Meta.ReplicaOf(f.NodeID); !votes {
				return nil
			}
			if f.Meta.Leader() == f.NodeID {
				return f.Members.Known()
			}
			untracked := func(n *placementpb.Node) bool { return !f.Keyspace.Ranges.Tracks(n.NodeId) }
			return slices.DeleteFunc(slices.Clone(f.Members.Known()), untracked)
		},
		Unreachable: f.Keyspace.Ranges.Unreachable,
	})
}
