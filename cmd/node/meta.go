package node

import (
	"context"
	"fmt"

	"github.com/hawser-kv/hawser/background"
	"github.com/hawser-kv/hawser/backup/datadir"
	"github.com/hawser-kv/hawser/placement"
	"github.com/hawser-kv/hawser/placement/contact"
	"github.com/hawser-kv/hawser/placement/membership"
	"github.com/hawser-kv/hawser/proxy"
	"github.com/hawser-kv/hawser/range/keys"
	"github.com/hawser-kv/hawser/range/metagroup"
	"github.com/hawser-kv/hawser/range/raftgroup"
	"github.com/hawser-kv/hawser/range/raftlog"
)

// openMeta opens the meta group before the store does: without it nothing can
// be ordered, and the node does not start.
func (c *Core) openMeta() (*metagroup.Replica, error) {
	load := raftlog.LoadBlank
	if c.founding.BootstrapsMeta(c.NodeID) {
		load = raftlog.Load
	}
	log, err := load(c.DB, keys.MetaGroupID)
	if err != nil {
		return nil, err
	}
	g, err := raftgroup.New(c.metaConfig(log))
	if err != nil {
		return nil, err
	}
	return metagroup.New(metagroup.Config{
		Group: g, Service: placement.NewMember(c.Placement, g), Logger: c.log,
		Changed: func() { c.Meta.Set(g) }, LeaderCommitted: c.Meta.SawCommitted,
		ReplicaOf:   func(node uint64) uint64 { return c.Members.List().MetaReplica(node) },
		DiskStalled: func() bool { return c.pulse.Stalled() },
		Explain:     func(err error) error { return c.explain(datadir.MetaPart, err) },
	}), nil
}

func (c *Core) metaConfig(log *raftlog.Log) raftgroup.Config {
	return raftgroup.Config{
		ID: keys.MetaGroupID, ReplicaID: c.founding.MetaReplica(c.NodeID), Log: log, Machine: c.Placement, Logger: c.log,
		ElectionTicks: c.cfg.ElectionTicks, Seed: c.cfg.Seed, Snapshots: c.peers != nil,
		KeepEntries: c.cfg.KeepEntries, MaxLogBytes: c.cfg.MaxLogBytes,
		SlackTicks: func() int { return c.Store.SlackTicks() }, // the store opens later
	}
}

// metaStatus implements proxy.Meta.
type metaStatus struct {
	*membership.MetaStatus
	nodeID uint64
	// transfer is placement.Service.Transfer. A standalone proxy never leads, so it has none.
	transfer func(replica uint64, done func(error))
	// contact tells whether the sequencer answers.
	contact *contact.Tracker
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
