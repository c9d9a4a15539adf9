package node

import (
	"github.com/hawser-kv/hawser/background"
	"github.com/hawser-kv/hawser/placement/leaders"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// wireLeaders makes the components that move leaders to and from this node.
func wireLeaders(c *Core) {
	probe := c.cfg.ProbeDisk
	if probe == nil {
		probe = func(*background.Task) { _ = c.engine.ProbeWrite() } // a fault ends the node by itself
	}
	c.pulse = leaders.NewPulse(leaders.PulseConfig{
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
		Slack:  c.cfg.slack.left,
		Logger: c.log,
	})
	c.Leaders = leaders.New(leaders.Config{
		NodeID: c.NodeID, Plan: c.cfg.Leaders, ElectionTimeout: c.cfg.electionTimeout(),
		Survey: surveyOf(c.Frontend), Local: c.Ranges.Leaders,
		Transfer:          c.Cluster.Ranges.StartTransfer,
		Voters:            func(rangeID uint64) []*rangepb.Replica { return c.Cluster.Descriptor(rangeID).Voters() },
		Sequencer:         c.Meta.Leader,
		TransferSequencer: func(done func(error)) { c.Placement.Transfer(0, done) },
		Copying: func(rangeID uint64) bool {
			incoming, _ := c.Cluster.Descriptor(rangeID).Move()
			return incoming.GetLearner()
		},
		FastOn: func() []uint64 { return c.Meta.VoterNodes() },
		Unfit:  func() bool { return unfitToLead(c) }, Logger: c.log,
	})
}

// unfitToLead reports whether the node's disk is stalled or low on space, or the node lacks file
// descriptors or memory.
func unfitToLead(c *Core) bool { return c.LowSpace() || c.engine.IsShort() || c.pulse.Stalled() }

func surveyOf(f *Frontend) leaders.Survey {
	return leaders.Survey{ClusterID: f.ClusterID, NodeID: f.NodeID, Members: f.Members.Known, Call: f.Keyspace.Ranges.Call, Local: f.local.load}
}
