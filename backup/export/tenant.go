package export

import (
	"context"
	"errors"
	"slices"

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
	// Pin is Config.Pin for the tenant's keys and its floor.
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
	own := Leases{TTL: s.cfg.Leases.TTL, List: func(ctx context.Context) ([]int64, error) {
		ids, err := s.cfg.Leases.List(ctx)
		return slices.DeleteFunc(slices.Clone(ids), func(id int64) bool { return placementpb.LeaseBlock(id) != t.Id }), err
	}}
	ttls, err := own.ttls(ctx)
	if err == nil {
		_, err = lookUp() // otherwise the pinned keys may be a successor's
	}
	if err != nil {
		return nil, errors.Join(err, source.Versions.Close())
	}
	// In any order: they go into a map.
	for id, ttl := range ttls {
		source.Leases[of.Lease(t, id)] = ttl
	}
	// A key may have a lease from root or from before the tenant. The file needs that too.
	foreign := map[int64]bool{0: true}
	source.Translate = func(v *mvcc.Version) (keep bool, _ error) {
		stored := v.Lease
		if keep = of.Version(t, v); !keep || foreign[stored] || placementpb.LeaseBlock(stored) == t.Id {
			return keep, nil
		}
		foreign[stored] = true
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
