package node

import (
	"errors"
	"fmt"

	"github.com/cockroachdb/pebble/v2"
	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/placement/membership"
	"github.com/hawser-kv/hawser/placement/meta"
	"github.com/hawser-kv/hawser/range/keys"
	"github.com/hawser-kv/hawser/range/raftlog"
	"github.com/hawser-kv/hawser/range/replica"
)

// bootstrap finds out who the nodes of the cluster are. In a new data directory it writes,
// once and durably, the first replicas of this one: of the meta group and of the range that
// covers everything. A crash before leaves nothing behind.
func (c *Core) bootstrap() error {
	known, found, err := membership.ReadFounding(c.DB, c.NodeID)
	if err != nil {
		return c.explain("members of the cluster", err)
	}
	_, err = raftlog.ReadApplied(c.DB, keys.MetaGroupID)
	applied := err == nil
	if err != nil && !errors.Is(err, raftlog.ErrNotFound) {
		return c.explain(metaPart, err)
	}
	c.founding = known
	switch carries := known.BootstrapsMeta(c.NodeID); {
	case applied, found && !carries:
		f := c.cfg.Founding
		if known.Joined != nil {
			f = nil // the flags name the members at the time of the join
		}
		if f != nil {
			if _, meant := c.cfg.Engine.NewIDs(); meant != c.NodeID && known.Member(meant) != nil {
				return fmt.Errorf("%s: %w", c.engine.Dir(), known.OtherFlags(c.NodeID, meant))
			}
		}
		if f != nil && len(f.Members) != len(known.Members) {
			// As etcd, which serves, too. But clients may take it for a member of the other.
			c.log.Warn("ignoring --initial-cluster because the data directory already defines the cluster",
				zap.Int("members", len(known.Members)), zap.Int("asked-for", len(f.Members)))
		}
		return c.engine.Complete()
	case found, !c.engine.IsNew():
		return c.explain(metaPart, fmt.Errorf("%w: no applied state", raftlog.ErrCorrupt))
	}
	if f := c.cfg.Founding; f != nil {
		c.founding = membership.Founding{Founding: f}
	}
	if err := c.founding.Check(c.NodeID); err != nil {
		return fmt.Errorf("a new cluster: %w", err)
	}
	return c.begin()
}

// begin writes the first rows of a new data directory.
func (c *Core) begin() error {
	b := c.DB.NewBatch()
	defer func() { _ = b.Close() }() // committed or given up
	if c.founding.BootstrapsMeta(c.NodeID) {
		if err := raftlog.Bootstrap(c.DB, b, keys.MetaGroupID, c.founding.MetaReplicas(), nil); err != nil {
			if errors.Is(err, raftlog.ErrExists) {
				err = fmt.Errorf("%w: no applied state: %w", raftlog.ErrCorrupt, err)
			}
			return c.explain(metaPart, err)
		}
	}
	if c.founding.Several() {
		if err := c.founding.Stage(b); err != nil {
			return err
		}
	}
	// A node that joins is in none of these ranges. It gets all its replicas as snapshots.
	for _, d := range c.founding.FirstRanges(c.ClusterID, c.cfg.Boundaries).Ranges {
		if _, err := replica.Stage(c.DB, b, c.NodeID, d, meta.FirstRevision); err != nil {
			return err
		}
	}
	if err := b.Commit(pebble.Sync); err != nil {
		return fmt.Errorf("%s: first write: %w", c.engine.Dir(), err)
	}
	return c.engine.Complete()
}
