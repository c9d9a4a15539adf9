package backup

import (
	"github.com/hawser-kv/hawser/internal/tenancy"
	"github.com/hawser-kv/hawser/mvcc"
)

// Source returns the state as the source of a snapshot. Its revision is marked as compacted.
// Closing the source's versions calls release.
func (s *State) Source(release func() error) *Source {
	leases := make(map[int64]int64, len(s.Leases))
	var records tenancy.LeaseRecords
	for _, l := range s.Leases {
		leases[l.ID] = l.TTL
		records.Set(l.ID, l.Tenant)
	}
	return &Source{Revision: s.Revision, Compacted: s.Revision, Versions: stateVersions{s, release}, Leases: leases, LeaseTenants: records, Auth: s.Auth}
}

// stateVersions implements Versions.
type stateVersions struct {
	state   *State
	release func() error
}

func (s stateVersions) DiskBytes() int64 { return s.state.Bytes }
func (s stateVersions) Close() error     { return s.release() }

func (s stateVersions) Each(visit func(*mvcc.Version) error) error { return s.state.Each(visit) }
