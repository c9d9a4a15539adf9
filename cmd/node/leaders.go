package node

import (
	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/placement/leaders"
)

// newPulse returns what detects a stall of the disk.
func newPulse(c *Core) *leaders.Pulse {
	probe := func(*background.Task) { _ = c.engine.ProbeWrite() } // a fault ends the node by itself
	if c.cfg.Simulation != nil {
		probe = c.cfg.Simulation.ProbeDisk
	}
	return &leaders.Pulse{
		Syncs: func() uint64 {
			s := c.Store.Stats()
			return s.Syncs - uint64(s.Syncing)
		},
		// The revision shows the writes that have not reached this node's WAL, or never will.
		Activity: func() uint64 {
			revision, _ := c.Frontier.Revision()
			return uint64(revision) + c.Store.Stats().Syncs + c.engine.WrittenBytes()
		},
		Probe: probe, Timeout: c.cfg.electionTimeout(),
		Slack:  c.cfg.slack,
		Logger: c.log,
	}
}

// newBalancer returns what moves leaders to and from this node.
func newBalancer(c *Core) *leaders.Balancer {
	return &leaders.Balancer{
		NodeID: c.NodeID, Plan: c.cfg.Leaders, ElectionTimeout: c.cfg.electionTimeout(),
		Survey: surveyOf(c.Frontend), Local: c.Ranges.Leaders,
		Transfer: c.Keyspace.Ranges.StartTransfer, Leads: c.Ranges.Leads, Descriptor: c.Keyspace.Descriptor,
		Members: c.Members.List, Sequencer: c.Meta.Leader, MetaVoters: c.Meta.VoterNodes,
		TransferSequencer: func(to uint64, done func(error)) { c.Placement.Transfer(c.Members.List().MetaReplica(to), done) },
		Unfit:             func() bool { return unfitToLead(c) }, Logger: c.log,
	}
}

// unfitToLead reports whether the node's disk is stalled or low on space, or the node lacks file
// descriptors or memory.
func unfitToLead(c *Core) bool { return c.LowSpace() || c.engine.IsShort() || c.pulse.Stalled() }

func surveyOf(f *Frontend) leaders.Survey {
	return leaders.Survey{ClusterID: f.ClusterID, NodeID: f.NodeID, Members: f.Members.Known, Call: f.Keyspace.Ranges.Call, Local: f.local.load}
}
