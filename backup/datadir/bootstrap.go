package datadir

import (
	"errors"
	"fmt"

	"github.com/cockroachdb/pebble/v2"
	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/internal/durable"
	"github.com/hawser-kv/hawser/placement/membership"
	"github.com/hawser-kv/hawser/placement/meta"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/range/engine"
	"github.com/hawser-kv/hawser/range/raftlog"
)

// Bootstrap is the first thing that a node does with its open engine.
type Bootstrap struct {
	Engine *engine.Engine
	// Cluster is the cluster that the flags describe, nil for a node that is alone. FlagsNodeID
	// returns the member of it that they name.
	Cluster     *placementpb.Founding
	FlagsNodeID func() uint64
	// Boundaries are the keys at which a new cluster begins with further ranges.
	Boundaries [][]byte
	// Explain adds advice to an error about a part of the directory.
	Explain func(part string, err error) error
	Logger  *zap.Logger
}

// MetaPart names the meta group's rows in errors.
const MetaPart = "meta group"

// Run finds out who the nodes of the cluster are. In a new data directory it writes,
// once and durably, the first replicas of this one: of the meta group and of the range that
// covers everything. A crash before leaves nothing behind.
func (s Bootstrap) Run() (membership.Founding, error) {
	e, nodeID := s.Engine, s.Engine.Identity.NodeID
	known, found, err := membership.ReadFounding(e.DB, nodeID)
	if err != nil {
		return known, s.Explain("members of the cluster", err)
	}
	_, err = raftlog.ReadApplied(e.DB, durable.MetaGroupID)
	switch {
	case err != nil && !errors.Is(err, raftlog.ErrNotFound):
		return known, s.Explain(MetaPart, err)
	case err == nil, found && !known.BootstrapsMeta(nodeID):
		err = s.checkFlags(known)
	case found, !e.IsNew():
		return known, s.Explain(MetaPart, fmt.Errorf("%w: no applied state", raftlog.ErrCorrupt))
	default:
		founder := Founder{NodeID: nodeID, Cluster: s.Cluster}
		known, err = founder.founding(), s.begin(founder)
	}
	if err != nil {
		return known, err
	}
	return known, e.Complete()
}

// checkFlags compares the flags with a directory that already defines its cluster.
func (s Bootstrap) checkFlags(known membership.Founding) error {
	if s.Cluster == nil || known.Joined != nil { // a joiner's flags name the members at the time of the join
		return nil
	}
	if own, meant := s.Engine.Identity.NodeID, s.FlagsNodeID(); meant != own && known.Member(meant) != nil {
		return fmt.Errorf("%s: %w", s.Engine.Dir(), known.OtherFlags(own, meant))
	}
	if len(s.Cluster.Members) != len(known.Members) {
		// As etcd, which serves, too. But clients may take it for a member of the other.
		s.Logger.Warn("ignoring --initial-cluster because the data directory already defines the cluster",
			zap.Int("members", len(known.Members)), zap.Int("asked-for", len(s.Cluster.Members)))
	}
	return nil
}

// begin writes the first rows of a new data directory.
func (s Bootstrap) begin(m Founder) error {
	e, f := s.Engine, m.founding()
	if err := f.Check(m.NodeID); err != nil {
		return fmt.Errorf("a new cluster: %w", err)
	}
	return m.write(e, f.FirstRanges(e.Identity.ClusterID, s.Boundaries), meta.FirstRevision, func(b *pebble.Batch) error {
		err := raftlog.Bootstrap(e.DB, b, durable.MetaGroupID, f.MetaReplicas(), nil)
		if err == nil {
			return nil
		} else if errors.Is(err, raftlog.ErrExists) {
			err = fmt.Errorf("%w: no applied state: %w", raftlog.ErrCorrupt, err)
		}
		return s.Explain(MetaPart, err)
	})
}
