package node

import (
	"context"
	"fmt"

	"github.com/hawser-kv/hawser/backup/datadir"
	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/internal/durable"
	"github.com/hawser-kv/hawser/placement"
	"github.com/hawser-kv/hawser/placement/client"
	"github.com/hawser-kv/hawser/placement/membership"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proxy"
	"github.com/hawser-kv/hawser/range/engine"
	"github.com/hawser-kv/hawser/range/metagroup"
	"github.com/hawser-kv/hawser/range/raftgroup"
	"github.com/hawser-kv/hawser/range/raftlog"
)

// openPlacement opens the placement service, whose members may be newer than the stored ones.
func (c *Core) openPlacement() (*placement.Service, error) {
	self, sc := c.self, c.cfg.Sequencer
	sc.UnixMillis = func() int64 { return self.clock.Now().UnixMilli() }
	sc.KeepFirstRevision, sc.ElectionTicks = true, c.cfg.ElectionTicks
	sc.NewSecret = membership.SecretsFrom(c.cfg.Random)
	sc.Replicas = c.founding.ReplicaTarget(c.cfg.Replicas)
	sc.FirstVersion = func() placementpb.Version { return c.Admission.LowestVersion() }
	sc.AskedReplicas = c.cfg.Replicas
	sc.Decided = func(job *placementpb.PlacementJob) { c.events.Decided(job) }
	sc.RebalanceEnded = func(stoppedBy string) { c.events.RebalanceEnded(stoppedBy) }
	if c.founding.Joined == nil {
		sc.Bootstrap = c.founding.FirstRanges(self.clusterID, c.cfg.Boundaries)
	}
	service, err := placement.Open(c.DB, placement.Config{
		Sequencer: sc, TaskDelay: c.cfg.PlanningDelay, Clock: self.clock, Logger: c.log,
		Wake:        func() { c.Store.Load(durable.MetaGroupID) },
		ExpectEntry: func(bytes int) { c.Store.ExpectEntry(bytes) },
		NodeID:      self.nodeID, Follows: func() uint64 { return c.Client.Follows() },
	})
	if err != nil {
		return nil, c.explain(datadir.MetaPart, err)
	}
	if id := service.ClusterID(); id != 0 && id != self.clusterID {
		return nil, fmt.Errorf("the meta group is of cluster %x, the directory of %x: %w", id, self.clusterID, engine.ErrOtherCluster)
	}
	self.members.Set(self.record.Newest(service.Members()))
	return service, nil
}

// loadMetaGroup loads the meta group before the store does: without it nothing can
// be ordered, and the node does not start.
func (c *Core) loadMetaGroup() (*raftgroup.Group, error) {
	load := raftlog.LoadBlank
	if c.founding.BootstrapsMeta(c.self.nodeID) {
		load = raftlog.Load
	}
	log, err := load(c.DB, durable.MetaGroupID)
	if err != nil {
		return nil, err
	}
	return raftgroup.New(c.metaConfig(log))
}

// metaMember is this node as a member of the meta group.
type metaMember struct {
	// Admission says whether it may take part yet.
	Admission *membership.Admission
	// metaReplica is what the store drives.
	metaReplica *metagroup.Replica
}

func (c *Core) newMetaMember(g *raftgroup.Group) *metaMember {
	return &metaMember{
		Admission: membership.NewAdmission(membership.AdmissionConfig{
			ClusterID: c.ClusterID, Founding: c.founding, Members: c.Members.View,
			Recorded:   func() *placementpb.NodeList { return c.self.record.Newest(c.Placement.Members()) },
			MetaVoters: c.Meta.VoterNodes, ElectionTimeout: c.cfg.electionTimeout(), Logger: c.log,
			HasQuorum: func() bool { return hearsSequencer(c.Frontend) }, StoredVersion: c.engine.ClusterVersion(),
		}),
		metaReplica: metagroup.New(metagroup.Config{
			Group: g, Service: placement.NewMember(c.Placement, g), Restored: c.Placement.Restored, Logger: c.log,
			Changed: func() { c.Meta.Set(g) }, LeaderCommitted: c.Meta.SawCommitted,
			ReplicaOf:   func(node uint64) uint64 { return c.Members.List().MetaReplica(node) },
			DiskStalled: func() bool { return c.pulse.Stalled() },
			Explain:     func(err error) error { return c.explain(datadir.MetaPart, err) },
		}),
	}
}

func (c *Core) metaConfig(log *raftlog.Log) raftgroup.Config {
	return raftgroup.Config{
		ID: durable.MetaGroupID, ReplicaID: c.founding.MetaReplica(c.self.nodeID), Log: log, Machine: c.Placement, Logger: c.log,
		ElectionTicks: c.cfg.ElectionTicks, Seed: c.cfg.Seed,
		KeepEntries: c.cfg.KeepEntries, MaxLogBytes: c.cfg.MaxLogBytes, Budget: raftlog.Unbounded(), LogLimit: func() uint64 { return 0 },
		SlackTicks: func() int { return c.Store.SlackTicks() }, // the store opens later
		Prefers:    func(replica uint64) bool { return c.self.members.Prefers(nil, c.self.members.List().MetaNode(replica)) },
	}
}

// metaStatus implements proxy.Meta.
type metaStatus struct {
	*membership.MetaStatus
	nodeID uint64
	// transfer is placement.Service.Transfer. A standalone proxy never leads, so it has none.
	transfer func(replica uint64, done func(error))
	// contact tells whether the sequencer answers.
	contact *client.Contact
}

// MoveLeader hands the group over to another node, with the sequencer, and returns when that
// one leads. Errors are those of proxy.Meta.
func (s *metaStatus) MoveLeader(ctx context.Context, to uint64) error {
	if s.Leader() != s.nodeID {
		return proxy.ErrNotLeader
	}
	replica, votes := s.ReplicaOf(to)
	if !votes {
		return proxy.ErrBadTransferee
	}
	if to == s.nodeID {
		return nil
	}
	err := runTask(ctx, func(t *background.Task) error {
		err := background.AwaitErr(t, background.Forever, func(done func(error)) func() {
			s.transfer(replica, done)
			return nil
		})
		if err != nil {
			return err
		}
		return s.AwaitLeader(t, func(node uint64) bool { return node == to })
	})
	if err != nil {
		return fmt.Errorf("%w: %w", proxy.ErrTransferTooLong, err)
	}
	return nil
}
