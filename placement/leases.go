package placement

import (
	"slices"

	"github.com/hawser-kv/hawser/placement/meta"
)

// LeaseIDs returns the leases, by ID, as far as this node has applied the meta log.
func (s *Service) LeaseIDs() []int64 {
	s.mu.Lock()
	ids := make([]int64, 0, s.mu.state.Leases())
	s.mu.state.EachLease(func(id int64, _ *meta.Lease) { ids = append(ids, id) })
	s.mu.Unlock()
	slices.Sort(ids)
	return ids
}
