package backup

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/hawser-kv/hawser/backup/archive"
	"github.com/hawser-kv/hawser/backup/etcdfile"
	"github.com/hawser-kv/hawser/backup/scratch"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/placement/auth"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// NewPointRestore verifies and sorts one revision of a backup. The caller closes the result.
func NewPointRestore(ctx context.Context, p *archive.Point, space scratch.Space, opts RestoreOptions) (*Restore, error) {
	return newPointRestore(ctx, p, func([]byte) bool { return true }, decodeAuth, space, opts)
}

// NewPrefixRestore is NewPointRestore for the keys that have a prefix, without users and roles.
func NewPrefixRestore(ctx context.Context, p *archive.Point, prefix []byte, space scratch.Space, opts RestoreOptions) (*Restore, error) {
	return NewPartialRestore(ctx, p, func(key []byte) bool { return bytes.HasPrefix(key, prefix) }, space, opts)
}

// NewPartialRestore is NewPointRestore for the keys that a function includes, without users and roles.
func NewPartialRestore(ctx context.Context, p *archive.Point, includes func(key []byte) bool, space scratch.Space, opts RestoreOptions) (*Restore, error) {
	return newPointRestore(ctx, p, includes, noAuth, space, opts)
}

type authDecoder func(encoded []byte) (*auth.State, *placementpb.Configuration, error)

func noAuth([]byte) (*auth.State, *placementpb.Configuration, error) { return auth.New(), nil, nil }

func newPointRestore(ctx context.Context, p *archive.Point, includes func([]byte) bool, decode authDecoder, space scratch.Space, opts RestoreOptions) (*Restore, error) {
	r := newRestore(space, opts)
	if err := r.readPoint(ctx, p, includes, decode); err != nil {
		_ = r.Close() // Only scratch space is at stake.
		return nil, err
	}
	return r, nil
}

func (r *Restore) readPoint(ctx context.Context, p *archive.Point, includes func([]byte) bool, decode authDecoder) error {
	state, _, err := p.State()
	if err != nil {
		return err
	}
	var leases []etcdfile.Lease
	for _, id := range slices.Sorted(maps.Keys(state.Leases)) {
		leases = append(leases, etcdfile.Lease{ID: id, TTL: state.Leases[id], Tenant: state.LeaseTenants[id]})
	}
	if err := r.adopt(p.Revision, min(max(p.File().Compacted, p.Files[0].Compacted), p.Revision), leases); err != nil {
		return err
	}
	if r.Meta.Auth, r.Meta.Configuration, err = decode(state.Auth); err != nil {
		return err
	}
	recorded := r.Meta.Auth.Tenants()
	var later []string
	if r.Meta.Auth, later = r.Meta.Auth.WithoutTenantsAfter(p.Revision); len(later) > 0 {
		r.Warnings = append(r.Warnings, fmt.Sprintf("Tenants that were created after revision %d were left out: %s", p.Revision, strings.Join(later, ", ")))
	}
	if err := r.adoptFloorsOfPoint(p, state, recorded); err != nil {
		return err
	}
	if err := r.sortPoint(ctx, p, includes, state); err != nil {
		return err
	}
	return r.checkAccess(ctx, p)
}

// sortPoint sorts the versions of the included keys, and completes the leases of the point's state.
func (r *Restore) sortPoint(ctx context.Context, p *archive.Point, includes func([]byte) bool, state archive.State) error {
	step, namesEndedLease := r.stage(ctx, Reading, p.Size()), false
	err := r.sortVersions(func(visit func(*mvcc.Version) error) error {
		return p.Versions(step, func(v *mvcc.Version) error {
			if !includes(v.Key) {
				return nil
			}
			namesEndedLease = namesEndedLease || v.Lease != 0 && state.Leases[v.Lease] == 0
			return visit(v)
		})
	})
	if err != nil || !namesEndedLease {
		return err
	}
	return r.addEndedLeases(ctx, p, state)
}

// eachLive visits the sorted keys that exist at a revision. step is told the size of every row.
func (r *Restore) eachLive(revision int64, step func(bytes int) error, visit func(*mvcc.Version) error) error {
	var v mvcc.Version
	newest := mvcc.Retention{Revision: revision, Compacted: revision}
	return r.versions.Each(func(key, row []byte) error {
		keep, err := newest.Keeps(key, row)
		if err = cmp.Or(err, step(len(key)+len(row)), v.DecodeRow(key, row)); err != nil || !keep || v.Tombstone {
			return err
		}
		return visit(&v)
	})
}

// Verify reads and checks everything that a restore of the backup reads. If a file is damaged, it
// cuts b before that file and sets b.Problem.
func Verify(ctx context.Context, b *archive.Backup, progress func(Stage, float64)) error {
	if len(b.Files) == 0 {
		return nil
	}
	r := Restore{opts: RestoreOptions{Progress: progress}}
	return b.Verify(r.stage(ctx, Verifying, b.End().Size()), func(encoded []byte) error {
		_, _, err := decodeAuth(encoded)
		return err
	})
}

// LiveKeys visits the keys that have a prefix and exist at the point, in order. It verifies all
// files before the first visit. ttl is that of the key's lease, if it has one.
func LiveKeys(ctx context.Context, p *archive.Point, prefix []byte, space scratch.Space, progress func(Stage, float64),
	visit func(v *mvcc.Version, ttl int64) error) error {
	r, err := NewPrefixRestore(ctx, p, prefix, space, RestoreOptions{Progress: progress})
	if err != nil {
		return err
	}
	defer r.Close()
	return r.LiveKeys(ctx, visit)
}

// LiveKeys visits the keys that exist at the restored revision, in order, instead of loading them.
// ttl is that of the key's lease, if it has one.
func (r *Restore) LiveKeys(ctx context.Context, visit func(v *mvcc.Version, ttl int64) error) error {
	ttls := make(map[int64]int64, len(r.Meta.Leases))
	for _, l := range r.Meta.Leases {
		ttls[l.ID] = l.TTL
	}
	return r.eachLive(r.Meta.Revision, r.stage(ctx, Loading, r.versionBytes), func(v *mvcc.Version) error { return visit(v, ttls[v.Lease]) })
}

// NewestPuts visits, in key order, each key's newest put that accepts approves of. Unlike LiveKeys, it also looks at
// the versions that were replaced or deleted before the restored revision.
func (r *Restore) NewestPuts(ctx context.Context, accepts func(*mvcc.Version) bool, visit func(*mvcc.Version) error) error {
	var v mvcc.Version
	var visited []byte
	return r.versions.Each(func(key, row []byte) error {
		err := cmp.Or(ctx.Err(), v.DecodeRow(key, row))
		if err != nil || v.Tombstone || v.Revision > r.Meta.Revision || bytes.Equal(v.Key, visited) || !accepts(&v) {
			return err
		}
		visited = append(visited[:0], v.Key...)
		return visit(&v)
	})
}
