package online

import (
	"context"
	"fmt"
	"slices"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/backup"
	"github.com/hawser-kv/hawser/backup/etcdfile"
	"github.com/hawser-kv/hawser/internal/scratch"
	"github.com/hawser-kv/hawser/internal/tenancy"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/placement/auth"
	"github.com/hawser-kv/hawser/proto/importmark"
)

// ImportSource is the live keys and the leases of a verified snapshot.
type ImportSource struct {
	// Revision is the highest one that a client of the source may know.
	Revision int64
	// Keys counts the keys, and Bytes their size with their values.
	Keys, Bytes int64
	Leases      []etcdfile.Lease
	// Warnings say what an import leaves out.
	Warnings []string
	// cutover is encoded. It is empty after a bump, because clients may then know changes that the snapshot lacks.
	cutover []byte
	sorted  *backup.Restore
	// users are those of the source.
	users *auth.View
}

// ReadImport verifies and sorts a snapshot. The caller closes the result.
func ReadImport(ctx context.Context, file *etcdfile.Reader, space scratch.Space, opts backup.RestoreOptions) (_ *ImportSource, err error) {
	r, err := backup.NewRestore(ctx, file, space, opts)
	if err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			_ = r.Close() // Only scratch space is at stake.
		}
	}()
	if r.Meta.Revision > importmark.MaxNumber {
		return nil, status.Errorf(codes.FailedPrecondition, "the snapshot's revision with any bump is %d, and an import takes at most %d", r.Meta.Revision, int64(importmark.MaxNumber))
	}
	if n := r.Meta.Auth.Tenants().Len(); n > 0 {
		return nil, status.Errorf(codes.FailedPrecondition, "the snapshot has the keys of %d tenants, which the new tenant's users could all read; save it as a user of one tenant", n)
	}
	s := &ImportSource{Revision: r.Meta.Revision, Warnings: r.Warnings, users: auth.NewView(r.Meta.Auth), sorted: r}
	if opts.BumpRevision == 0 {
		if s.cutover, err = cutoverOf(ctx, file); err != nil {
			return nil, err
		}
	}
	for _, l := range r.Meta.Leases {
		s.Leases = append(s.Leases, etcdfile.Lease{ID: l.ID, TTL: l.TTL})
	}
	if users, _ := r.Meta.Auth.Len(); users > 0 {
		s.Warnings = append(s.Warnings, "The snapshot's users and roles are not imported; every user of the tenant can read all its keys")
	}
	unleased := 0
	err = r.LiveKeys(ctx, func(v *mvcc.Version, ttl int64) error {
		if v.Number > importmark.MaxNumber {
			return fmt.Errorf("%w: key %.200q has version %d", etcdfile.ErrDamaged, v.Key, v.Number)
		}
		if v.Lease != 0 && ttl == 0 {
			unleased++
		}
		s.Keys, s.Bytes = s.Keys+1, s.Bytes+int64(len(v.Key)+len(v.Value))
		return nil
	})
	if err != nil {
		return nil, err
	}
	if unleased > 0 {
		s.Warnings = append(s.Warnings, fmt.Sprintf("%d keys name a lease that the snapshot lacks; they get none", unleased))
	}
	return s, nil
}

// cutoverOf returns the encoded cutover of a snapshot.
func cutoverOf(ctx context.Context, file *etcdfile.Reader) ([]byte, error) {
	state, err := file.State()
	if err != nil {
		return nil, err
	}
	var last tenancy.CutoverTracker
	if err := file.Versions(func(v *mvcc.Version) error {
		last.Note(v.Revision, v.Key)
		return ctx.Err()
	}); err != nil {
		return nil, err
	}
	// A watch of the source from its compacted revision would get the versions that remain of it.
	return proto.Marshal(last.Cutover(max(state.Compacted, 1), state.Revision, true))
}

// each visits the keys in order. The bytes are valid during the call.
func (s *ImportSource) each(ctx context.Context, visit func(importmark.Change) error) error {
	return s.sorted.LiveKeys(ctx, func(v *mvcc.Version, ttl int64) error {
		if ttl == 0 {
			v.Lease = 0
		}
		return visit(backup.ChangeOf(v))
	})
}

// hiddenFrom returns those of the users whom the source knew, and did not let read all its keys.
func (s *ImportSource) hiddenFrom(ctx context.Context, users []string) (restricted []string, _ error) {
	mayRead := func(user string, key, rangeEnd []byte) bool {
		return s.users.Allows(user, s.users.Revision(), key, rangeEnd, false) == nil
	}
	open := slices.DeleteFunc(slices.Clone(users), func(user string) bool {
		return !s.users.Enabled() || s.users.User(user) == nil || mayRead(user, []byte{0}, []byte{0})
	})
	if len(open) == 0 {
		return nil, nil
	}
	err := s.each(ctx, func(c importmark.Change) error {
		open = slices.DeleteFunc(open, func(user string) bool {
			hidden := !mayRead(user, c.Key, nil)
			if hidden {
				restricted = append(restricted, user)
			}
			return hidden
		})
		return nil
	})
	return restricted, err
}

// Close frees the scratch space.
func (s *ImportSource) Close() error { return s.sorted.Close() }
