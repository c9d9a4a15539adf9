package datadir

import (
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/cockroachdb/pebble/v2"

	"github.com/hawser-kv/hawser/backup"
	"github.com/hawser-kv/hawser/internal/durable"
	"github.com/hawser-kv/hawser/placement/membership"
	"github.com/hawser-kv/hawser/placement/meta"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/range/engine"
	"github.com/hawser-kv/hawser/range/raftlog"
	"github.com/hawser-kv/hawser/range/replica"
)

// Founder is a member of a new cluster.
type Founder struct {
	NodeID uint64
	// Cluster is nil if it is the only member.
	Cluster *placementpb.Founding
	// AutoReplicas is set if nobody has asked for Cluster's number of replicas.
	AutoReplicas bool
}

func (m Founder) founding() membership.Founding {
	if m.Cluster == nil {
		return membership.Alone(m.NodeID)
	}
	return membership.Founding{Founding: m.Cluster}
}

// clusterID depends on the members, on the data and on its division. All founders start at the same Raft index, so
// members that differ in any of these must not take each other for one cluster.
func (m Founder) clusterID(fingerprint [sha256.Size]byte, d division) uint64 {
	f, b := m.founding(), fingerprint[:]
	for _, n := range append(f.IDs(), uint64(f.Replication())) {
		b = binary.BigEndian.AppendUint64(b, n)
	}
	sum := sha256.Sum256(d.appendTo(b, f.IDs()[:f.Replication()]))
	return max(binary.BigEndian.Uint64(sum[:])>>1, 1)
}

// writeRestored does what a bootstrap does, for a cluster that starts at a snapshot's revision.
func (m Founder) writeRestored(e *engine.Engine, r *backup.Restore, shares division) error {
	f := m.founding()
	first := f.FirstRanges(e.Identity.ClusterID, r.Boundaries)
	shares.assign(first)
	for _, d := range first.Ranges[1:] {
		d.AutomaticStart = !r.IsManual(d.Start)
	}
	return m.write(e, first, r.Meta.Revision, func(b *pebble.Batch) error {
		return errors.Join(raftlog.Bootstrap(e.DB, b, durable.MetaGroupID, f.MetaReplicas(), nil), meta.StageRestored(b, first, &r.Meta))
	})
}

// write durably commits the founders, and the member's replicas of the first ranges. It calls stageMeta if the member
// begins in the meta group. A node that joins is in none of these, and gets all its replicas as snapshots.
func (m Founder) write(e *engine.Engine, first *placementpb.Bootstrap, revision int64, stageMeta func(*pebble.Batch) error) error {
	f, b := m.founding(), e.DB.NewBatch()
	defer b.Close()
	if f.BootstrapsMeta(m.NodeID) {
		if err := stageMeta(b); err != nil {
			return err
		}
	}
	if f.Several() {
		if err := f.Stage(b); err != nil {
			return err
		}
	}
	for _, d := range first.Ranges {
		if _, err := replica.Stage(e.DB, b, m.NodeID, d, revision); err != nil {
			return err
		}
	}
	if err := b.Commit(pebble.Sync); err != nil {
		return fmt.Errorf("%s: first write: %w", e.Dir(), err)
	}
	return nil
}
