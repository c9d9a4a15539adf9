package backup

import (
	"context"
	"fmt"
	"strings"

	"github.com/hawser-kv/hawser/backup/archive"
	"github.com/hawser-kv/hawser/internal/scratch"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/placement/auth"
)

// NewPointRestore verifies and sorts one revision of a backup. The caller closes the result.
func NewPointRestore(ctx context.Context, p *archive.Point, space scratch.Space, opts RestoreOptions) (*Restore, error) {
	return newRestore(space, opts, func(r *Restore) error { return r.readPoint(ctx, p, func([]byte) bool { return true }, true) })
}

// NewPartialRestore is NewPointRestore for the keys that a function includes, without users and roles.
func NewPartialRestore(ctx context.Context, p *archive.Point, includes func(key []byte) bool, space scratch.Space, opts RestoreOptions) (*Restore, error) {
	return newRestore(space, opts, func(r *Restore) error { return r.readPoint(ctx, p, includes, false) })
}

// readPoint adopts the state of a point, and reads the versions of the included keys.
func (r *Restore) readPoint(ctx context.Context, p *archive.Point, includes func([]byte) bool, withAuth bool) error {
	state, err := p.State()
	if err != nil {
		return err
	}
	compacted := min(max(p.File().Compacted, p.Files[0].Compacted), p.Revision)
	if err := r.adopt(p.Revision, compacted, leaseList(state.Leases, state.LeaseTenants)); err != nil {
		return err
	}
	r.adoptDates(p.Dates())
	r.Meta.Auth = auth.New()
	if withAuth {
		if r.Meta.Auth, r.Meta.Configuration, err = decodeAuth(state); err != nil {
			return err
		}
	}
	saved := r.Meta.Auth
	var later []string
	if r.Meta.Auth, later = saved.WithoutTenantsAfter(p.Revision); len(later) > 0 {
		r.Warnings = append(r.Warnings, fmt.Sprintf("Tenants that were created after revision %d were left out: %s", p.Revision, strings.Join(later, ", ")))
	}
	if err := r.adoptFloorsOfPoint(p, state, saved.Tenants()); err != nil {
		return err
	}
	if err := r.readPointVersions(ctx, p, includes, state); err != nil {
		return err
	}
	return r.checkAccess(ctx, p, saved)
}

// readPointVersions reads the versions of the included keys, and completes the leases of the point's state.
func (r *Restore) readPointVersions(ctx context.Context, p *archive.Point, includes func([]byte) bool, state archive.State) error {
	namesEndedLease := false
	err := r.readVersions(ctx, input{p.Size(), func(step func(int) error, visit func(*mvcc.Version) error) error {
		return p.Versions(step, func(v *mvcc.Version) error {
			if !includes(v.Key) {
				return nil
			}
			namesEndedLease = namesEndedLease || v.Lease != 0 && state.Leases[v.Lease] == 0
			return visit(v)
		})
	}})
	if err != nil || !namesEndedLease {
		return err
	}
	return r.addEndedLeases(ctx, p, state)
}

// Verify reads and checks everything that a restore of the backup reads. If a file is damaged, it
// cuts b before that file and sets b.Problem.
func Verify(ctx context.Context, b *archive.Backup, progress func(Stage, float64)) error {
	if len(b.Files) == 0 {
		return nil
	}
	r := Restore{opts: RestoreOptions{Progress: progress}}
	return b.Verify(r.stage(ctx, Verifying, b.End().Size()), func(state archive.State) error {
		_, _, err := decodeAuth(state)
		return err
	})
}

// LiveKeys visits the keys that exist at the restored revision, in order, instead of loading them.
// ttl is that of the key's lease, if it has one.
func (r *Restore) LiveKeys(ctx context.Context, visit func(v *mvcc.Version, ttl int64) error) error {
	ttls := make(map[int64]int64, len(r.Meta.Leases))
	for _, l := range r.Meta.Leases {
		ttls[l.ID] = l.TTL
	}
	return r.versions.Live(r.Meta.Revision, r.stage(ctx, Loading, r.versions.size), func(v *mvcc.Version) error { return visit(v, ttls[v.Lease]) })
}

// NewestPuts visits, in key order, each key's newest put that accepts approves of. Unlike LiveKeys, it also looks at
// the versions that were replaced or deleted before the restored revision.
func (r *Restore) NewestPuts(ctx context.Context, accepts func(*mvcc.Version) bool, visit func(*mvcc.Version) error) error {
	return r.versions.Newest(func(int) error { return ctx.Err() }, func(v *mvcc.Version) bool {
		return !v.Tombstone && v.Revision <= r.Meta.Revision && accepts(v)
	}, visit)
}
