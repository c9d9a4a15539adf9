package node

import (
	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/placement/leaders"
	"github.com/hawser-kv/hawser/proto/rangepb"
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
		Transfer:          c.Keyspace.Ranges.StartTransfer,
		Voters:            func(rangeID uint64) []*rangepb.Replica { return c.Keyspace.Descriptor(rangeID).Voters() },
		Sequencer:         c.Meta.Leader,
		TransferSequencer: func(done func(error)) { c.Placement.Transfer(0, done) },
		Copying: func(rangeID uint64) bool {
			incoming, _ := c.Keyspace.Descriptor(rangeID).Move()
			return incoming.GetLearner()
		},
		FastOn: c.Meta.VoterNodes,
		Unfit:  func() bool { return unfitToLead(c) }, Logger: c.log,
	}
}

// unfitToLead reports whether the node's disk is stalled or low on space, or the node lacks file
// descriptors or memory.
func unfitToLead(c *Core) bool { return c.LowSpace() || c.engine.IsShort() || c.pulse.Stalled() }

func surveyOf(f *Frontend) leaders.Survey {
	return leaders.Survey{ClusterID: f.ClusterID, NodeID: f.NodeID, Members: f.Members.Known, Call: f.Keyspace.Ranges.Call, Local: f.local.load}
}
