package backup

import (
	"context"

	"github.com/hawser-kv/hawser/backup/etcdfile"
	"github.com/hawser-kv/hawser/internal/scratch"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/placement/auth"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// State is a keyspace without history.
type State struct {
	Revision int64
	Leases   []etcdfile.Lease
	Auth     *auth.State
	// Configuration may be nil. A snapshot has no place for it.
	Configuration *placementpb.Configuration
	// Bytes is the size of the keys and values.
	Bytes int64
	// Each visits the live keys.
	Each func(visit func(*mvcc.Version) error) error
}

// NewStateRestore is NewRestore for a state. The restored revision is marked as compacted.
func NewStateRestore(ctx context.Context, s *State, space scratch.Space, opts RestoreOptions) (*Restore, error) {
	return newRestore(space, opts, func(r *Restore) error {
		r.Meta.Auth, r.Meta.Configuration = s.Auth, s.Configuration
		if err := r.adopt(s.Revision, s.Revision, s.Leases); err != nil {
			return err
		}
		return r.sortVersions(r.stage(ctx, Reading, s.Bytes), s.Each)
	})
}
