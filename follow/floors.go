package follow

import (
	"fmt"
	"maps"

	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// hold takes or renews this cluster's hold at a revision, or with 0 at the source's current one. It returns
// nil for etcd and for a tenant.
func (s *Session) hold(t *background.Task, revision int64) (*adminpb.HoldResponse, error) {
	held, err := s.source.Hold(t, &adminpb.HoldRequest{Owner: fmt.Sprintf("standby %x", s.ClusterID), Revision: revision})
	if err != nil {
		return nil, fmt.Errorf("hold the source's history: %w", err)
	}
	return held, nil
}

// sourceCompacted renews the hold, and returns the greater of known and the source's compacted revision.
// held has its floors, and may be nil.
func (s *Session) sourceCompacted(t *background.Task, known int64) (compacted int64, held *adminpb.HoldResponse, _ error) {
	applied := s.writer.Revision()
	held, err := s.hold(t, applied)
	if err != nil {
		return 0, nil, err
	}
	if held == nil {
		if compacted, err = s.source.Compacted(t, known); err != nil {
			return 0, nil, fmt.Errorf("read the source's compacted revision: %w", err)
		}
		return compacted, nil, nil
	}
	if overtaken := held.Held > applied; !s.overtaken.Swap(overtaken) && overtaken {
		s.Logger.Warn("the source no longer holds this follower's history; it may have to load a snapshot again",
			zap.Int64("held-revision", held.Held), zap.Int64("revision", applied))
	}
	return max(held.Compacted, known), held, nil
}

// Compactor follows a source that has floors, and has compacted all keys at a revision which the copy has reached. It
// takes and returns the last such revision that it has dealt with.
type Compactor func(t *background.Task, compacted, revision int64, floors placementpb.Floors) (int64, error)

// copyCompaction is the Compactor of a cluster. It compacts as far as the source has, each tenant by itself.
func (c *clusterCopy) copyCompaction(t *background.Task, compacted, revision int64, floors placementpb.Floors) (int64, error) {
	if len(floors) > 0 && c.Users().Tenants().Len() > 0 {
		return compacted, c.copyFloors(t, floors)
	}
	if revision <= max(compacted, 0) {
		return compacted, nil
	}
	if err := c.ingests.Ingest(t, &placementpb.Ingest{Compact: revision}); err != nil {
		return compacted, fmt.Errorf("compact at revision %d: %w", revision, err)
	}
	return revision, nil
}

// copyFloors raises the floors to the source's, as far as the copy has come. The compacted revision follows
// the lowest.
func (c *clusterCopy) copyFloors(t *background.Task, source placementpb.Floors) error {
	tenants, applied, floors := c.Users().Tenants(), c.writer.Revision(), placementpb.Floors{}
	complete := true
	for _, f := range source.List() {
		if f.Tenant == 0 || tenants.ByID(f.Tenant) != nil {
			floors[f.Tenant] = min(f.Revision, applied)
		} else {
			complete = false
		}
	}
	if !complete { // The keys of a tenant that has yet to arrive count as outside here.
		delete(floors, 0)
	}
	if maps.Equal(floors, c.floors) {
		return nil
	}
	request := &placementpb.CompactRequest{Writer: c.first.State.Writer, Retention: &placementpb.RaiseFloors{Floors: floors.List()}}
	if err := c.Cluster.Compact(t, request); err != nil {
		return fmt.Errorf("compact the tenants: %w", err)
	}
	c.floors = floors
	return nil
}
