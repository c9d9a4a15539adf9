package backup

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/backup/archive"
	"github.com/hawser-kv/hawser/backup/etcdfile"
	"github.com/hawser-kv/hawser/backup/scratch"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/placement/auth"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// NewPointRestore verifies and sorts one revision of a backup. The caller closes the result.
func NewPointRestore(ctx context.Context, p *archive.Point, space scratch.Space, opts RestoreOptions) (*Restore, error) {
	r := newRestore(space, opts)
	if err := r.readPoint(ctx, p); err != nil {
		_ = r.Close() // Only scratch space is at stake.
		return nil, err
	}
	return r, nil
}

func (r *Restore) readPoint(ctx context.Context, p *archive.Point) error {
	state, ended, err := p.State()
	if err != nil {
		return err
	}
	var leases []etcdfile.Lease
	for _, id := range slices.Sorted(maps.Keys(state.Leases)) {
		leases = append(leases, etcdfile.Lease{ID: id, TTL: state.Leases[id]})
	}
	if err := r.adopt(p.Revision, min(p.File().Compacted, p.Revision), leases); err != nil {
		return err
	}
	if r.Meta.Auth, err = decodeAuth(state.Auth); err != nil {
		return err
	}
	r.endedTTL = func(id int64) int64 { return min(max(ended[id], endedLeaseTTL), maxLeaseTTL) }
	step := r.stage(ctx, Reading, p.Size())
	return r.sortVersions(func(visit func(*mvcc.Version) error) error { return p.Versions(step, visit) })
}

func decodeAuth(encoded []byte) (state *auth.State, err error) {
	var all placementpb.AuthSnapshot
	if err = proto.Unmarshal(encoded, &all); err == nil {
		state, err = auth.FromSnapshot(&all)
	}
	if err != nil {
		return nil, fmt.Errorf("%w: its users and roles are invalid: %w", archive.ErrDamaged, err)
	}
	return state, nil
}

// Verify reads and checks everything that a restore of the backup reads. If a file is damaged, it
// cuts b before that file and sets b.Problem.
func Verify(ctx context.Context, b *archive.Backup, progress func(Stage, float64)) error {
	if len(b.Files) == 0 {
		return nil
	}
	r := Restore{opts: RestoreOptions{Progress: progress}}
	return b.Verify(r.stage(ctx, Verifying, b.End().Size()), func(encoded []byte) error {
		_, err := decodeAuth(encoded)
		return err
	})
}

// LiveKeys visits the keys that have a prefix and exist at the point, in order. It verifies all
// files before the first visit. ttl is that of the key's lease, if it has one.
func LiveKeys(ctx context.Context, p *archive.Point, prefix []byte, space scratch.Space, progress func(Stage, float64),
	visit func(v *mvcc.Version, ttl int64) error) error {
	state, ended, err := p.State()
	if err != nil {
		return err
	}
	r := newRestore(space, RestoreOptions{Progress: progress})
	defer r.Close()
	var key, row []byte
	err = p.Versions(r.stage(ctx, Reading, p.Size()), func(v *mvcc.Version) error {
		if !bytes.HasPrefix(v.Key, prefix) {
			return nil
		}
		key, row = v.AppendRow(key[:0], row[:0])
		r.versionBytes += int64(len(key) + len(row))
		return r.versions.Add(key, row)
	})
	if err != nil {
		return err
	}
	var v mvcc.Version
	newest, step := mvcc.Retention{Revision: p.Revision, Compacted: p.Revision}, r.stage(ctx, Loading, r.versionBytes)
	return r.versions.Each(func(key, row []byte) error {
		keep, err := newest.Keeps(key, row)
		if err = cmp.Or(err, step(len(key)+len(row)), v.DecodeRow(key, row)); err != nil || !keep || v.Tombstone {
			return err
		}
		return visit(&v, cmp.Or(state.Leases[v.Lease], ended[v.Lease], endedLeaseTTL))
	})
}
