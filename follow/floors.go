package follow

import (
	"fmt"
	"maps"

	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/background"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// hold takes or renews this cluster's hold at a revision, or with 0 at the source's current one. It returns
// nil if the source knows no holds.
func (s *session) hold(t *background.Task, revision int64) (*adminpb.HoldResponse, error) {
	if s.abilities.holder == nil {
		return nil, nil
	}
	held, err := s.abilities.holder.Hold(t, &adminpb.HoldRequest{Owner: fmt.Sprintf("standby %x", s.ClusterID), Revision: revision})
	if err != nil {
		return nil, fmt.Errorf("hold the source's history: %w", err)
	}
	return held, nil
}

// sourceCompacted renews the hold, and returns the greater of known and the source's compacted revision.
// held has its floors, and is nil if it knows no holds.
func (s *session) sourceCompacted(t *background.Task, known int64) (compacted int64, held *adminpb.HoldResponse, _ error) {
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

// tenants returns this cluster's.
func (s *session) tenants() *placementpb.TenantSet {
	if s.Users == nil {
		return nil
	}
	return s.Users().Tenants()
}

// copyFloors raises the floors to the source's, as far as the copy has come. The compacted revision follows
// the lowest.
func (s *session) copyFloors(t *background.Task, source placementpb.Floors) error {
	tenants, applied, floors := s.tenants(), s.writer.Revision(), placementpb.Floors{}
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
	if maps.Equal(floors, s.floors) {
		return nil
	}
	if err := s.RaiseFloors(t, s.first.State.Writer, floors.List()); err != nil {
		return fmt.Errorf("compact the tenants: %w", err)
	}
	s.floors = floors
	return nil
}
