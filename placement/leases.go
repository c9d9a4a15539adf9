package placement

import (
	"slices"

	"github.com/hawser-kv/hawser/internal/tenancy"
	"github.com/hawser-kv/hawser/placement/meta"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// ListLeases returns the leases by id, with the tenants that they record, as far as this node has applied the meta log.
func (s *Service) ListLeases() *placementpb.LeaseListed {
	var records tenancy.LeaseRecords
	s.mu.Lock()
	ids := make([]int64, 0, s.mu.state.Leases())
	s.mu.state.EachLease(func(id int64, l *meta.Lease) {
		ids = append(ids, id)
		records.Set(id, l.Tenant)
	})
	s.mu.Unlock()
	slices.Sort(ids)
	return &placementpb.LeaseListed{Leases: ids, Tenants: records.Column(ids)}
}

// TickLeases advances the lease clock by sequencer.LeaseConfig.TickMillis.
func (s *Service) TickLeases() {
	s.mu.Lock()
	s.mu.seq.TickLeases()
	s.readyLocked()
	s.unlockAndDeliver()
}
