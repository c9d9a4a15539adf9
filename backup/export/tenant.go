package export

import (
	"bytes"
	"context"
	"errors"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/backup"
	"github.com/hawser-kv/hawser/backup/dangling"
	"github.com/hawser-kv/hawser/backup/etcdfile"
	"github.com/hawser-kv/hawser/internal/tenancy/importlayout"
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
func (s *Saver) SaveTenant(ctx context.Context, t Tenant, pause func()) (*etcdfile.Database, error) {
	return s.save(ctx, pause, otherTenantWays, func(ctx context.Context) (*backup.Source, error) { return s.openTenant(ctx, t) })
}

func (s *Saver) openTenant(ctx context.Context, of Tenant) (*backup.Source, error) {
	lookUp := func() (*placementpb.Tenant, error) {
		state, err := s.Auth.current(ctx)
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
	census, err := s.takeCensus(ctx)
	if err != nil {
		return nil, err
	}
	revision, compacted, pinned, err := of.Pin(ctx, t)
	if err != nil {
		return nil, err
	}
	own, _, err := s.Leases.read(ctx, func(owner uint64) bool { return owner == t.Id })
	if err == nil {
		t, err = lookUp() // otherwise the pinned keys may be a successor's, or need a new lease secret
	}
	if err != nil {
		return nil, errors.Join(err, pinned.Close())
	}
	source := backup.PinnedSource(revision, compacted, pinned)
	s.translate(ctx, source, of, t, own, census)
	return source, nil
}

// translate makes a source of stored versions one of the tenant as its users see it. own has the TTLs of the tenant's
// leases, by their stored ids.
func (s *Saver) translate(ctx context.Context, source *backup.Source, of Tenant, t *placementpb.Tenant, own map[int64]int64, census dangling.Census) {
	source.Dangling = map[int64]bool{}
	source.Auth, source.Leases = auth.New(), map[int64]int64{}
	// In any order: they go into a map.
	for id, ttl := range own {
		source.Leases[of.Lease(t, id)] = ttl
	}
	stored := source.Each
	// The versions end with the deletions of an import's last change. Their keys add the leases that they have from
	// root or from before the tenant. Only the newest version of a key counts, since the others may name any number of
	// ended leases.
	source.Each = func(visit func(*mvcc.Version) error) error {
		asked, imported := map[int64]bool{0: true}, importlayout.New(t)
		var lastKey []byte
		err := stored(func(v *mvcc.Version) error {
			lease, newest := v.Lease, !bytes.Equal(v.Key, lastKey)
			dangles := newest && census.Dangles(v)
			lastKey = append(lastKey[:0], v.Key...)
			if imported.Place(v); !of.Version(t, v) {
				return ctx.Err()
			}
			if dangles {
				source.Dangling[v.Lease] = true
			}
			if newest && !asked[lease] && own[lease] == 0 && placementpb.LeaseBlock(lease) != t.Id {
				asked[lease] = true
				if ttl, err := s.Leases.TTL(ctx, lease); err == nil {
					source.Leases[v.Lease] = ttl
				} else if !errors.Is(err, mvcc.ErrLeaseNotFound) {
					return err
				}
			}
			return visit(v)
		})
		var deletions []mvcc.Version
		source.Compacted, deletions = imported.LastChange(source.Compacted)
		for i := 0; i < len(deletions) && err == nil; i++ {
			err = visit(&deletions[i])
		}
		return err
	}
}
