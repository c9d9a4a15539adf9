package node

import (
	"errors"
	"slices"

	"github.com/cockroachdb/pebble/v2"

	"github.com/hawser-kv/hawser/backup"
	"github.com/hawser-kv/hawser/backup/datadir"
	"github.com/hawser-kv/hawser/placement/membership"
	"github.com/hawser-kv/hawser/placement/meta"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/range/engine"
	"github.com/hawser-kv/hawser/range/keys"
	"github.com/hawser-kv/hawser/range/raftlog"
	"github.com/hawser-kv/hawser/range/replica"
)

// NewFounder returns a member of a new cluster, for a restore. With nil it is the only member.
func NewFounder(nodeID uint64, cluster *placementpb.Founding) datadir.Founder {
	if cluster == nil {
		return founder{nodeID, membership.Alone(nodeID)}
	}
	return founder{nodeID, membership.Founding{Founding: cluster}}
}

type founder struct {
	nodeID  uint64
	cluster membership.Founding
}

func (m founder) NodeID() uint64 { return m.nodeID }

func (m founder) Check() error { return m.cluster.Check(m.nodeID) }

func (m founder) Cluster() (nodeIDs []uint64, replicas int) {
	return m.cluster.IDs(), m.cluster.Replication()
}

func (m founder) HasReplicas() bool {
	return slices.ContainsFunc(m.cluster.FirstReplicas(), func(r *rangepb.Replica) bool { return r.NodeId == m.nodeID })
}

// Stage writes what a bootstrap does, for a cluster that starts at a snapshot's revision.
func (m founder) Stage(e *engine.Engine, b *pebble.Batch, r *backup.Restore) error {
	f := m.cluster
	first := f.FirstRanges(e.Identity.ClusterID, r.Boundaries)
	for _, d := range first.Ranges[1:] {
		d.AutomaticStart = true
	}
	if f.BootstrapsMeta(m.nodeID) {
		if err := errors.Join(raftlog.Bootstrap(e.DB, b, keys.MetaGroupID, f.MetaReplicas(), nil), meta.StageRestored(b, first, &r.Meta)); err != nil {
			return err
		}
	}
	if f.Several() {
		if err := f.Stage(b); err != nil {
			return err
		}
	}
	for _, d := range first.Ranges {
		if _, err := replica.Stage(e.DB, b, m.nodeID, d, r.Meta.Revision); err != nil {
			return err
		}
	}
	return nil
}
