package export

import (
	"bytes"
	"context"
	"errors"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/backup"
	"github.com/hawser-kv/hawser/backup/etcdfile"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/placement/auth"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// Tenant is what a snapshot of one tenant needs.
type Tenant struct {
	ID uint64
	// Pin pins the tenant's versions above its floor, at the current revision.
	Pin func(context.Context, *placementpb.Tenant) (revision, compacted int64, versions mvcc.PinnedVersions, err error)
	// Version translates a stored version, and reports whether the tenant sees it. Lease translates an id.
	Version func(*placementpb.Tenant, *mvcc.Version) bool
	Lease   func(*placementpb.Tenant, int64) int64
}

var errNoTenant = status.Error(codes.NotFound, "hawser: the tenant has been removed")

// SaveTenant builds a snapshot of a tenant as its users see it, without users or roles. It needs a quorum.
func (s *Saver) SaveTenant(ctx context.Context, t Tenant, pause func()) (*etcdfile.Writer, error) {
	return s.save(ctx, pause, func(ctx context.Context) (*backup.Source, error) { return s.openTenant(ctx, t) })
}

func (s *Saver) openTenant(ctx context.Context, of Tenant) (*backup.Source, error) {
	lookUp := func() (*placementpb.Tenant, error) {
		state, err := s.cfg.Auth.current(ctx)
		if err != nil {
			return nil, err
		}
		if t := state.Tenants().ByID(of.ID); t != nil {
			return t, nil
		}
		return nil, errNoTenant
	}
	t, err := lookUp()
	if err != nil {
		return nil, err
	}
	source := &backup.Source{Auth: auth.New(), Leases: map[int64]int64{}}
	if source.Revision, source.Compacted, source.Versions, err = of.Pin(ctx, t); err != nil {
		return nil, err
	}
	ttls, err := s.cfg.Leases.of(ctx, t.Id)
	if err == nil {
		t, err = lookUp() // otherwise the pinned keys may be a successor's, or need a new lease secret
	}
	if err != nil {
		return nil, errors.Join(err, source.Versions.Close())
	}
	// In any order: they go into a map.
	for id, ttl := range ttls {
		source.Leases[of.Lease(t, id)] = ttl
	}
	// A key may have a lease from root or from before the tenant. The file needs that too. Only the newest version
	// of a key counts, since the others may name any number of ended leases.
	asked := map[int64]bool{0: true}
	var lastKey []byte
	imported := newImportedState(t)
	source.Complete = func() (deletions []mvcc.Version) {
		source.Compacted, deletions = imported.lastChange(source.Compacted)
		return deletions
	}
	source.Translate = func(v *mvcc.Version) (keep bool, _ error) {
		stored, newest := v.Lease, !bytes.Equal(v.Key, lastKey)
		lastKey = append(lastKey[:0], v.Key...)
		imported.place(v)
		if keep = of.Version(t, v); !keep || !newest || asked[stored] || ttls[stored] > 0 || placementpb.LeaseBlock(stored) == t.Id {
			return keep, nil
		}
		asked[stored] = true
		ttl, err := s.cfg.Leases.TTL(ctx, stored)
		if err == nil {
			source.Leases[v.Lease] = ttl
		} else if errors.Is(err, mvcc.ErrLeaseNotFound) {
			err = nil
		}
		return true, err
	}
	return source, nil
}
