package backup

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"maps"
	"slices"

	"github.com/hawser-kv/hawser/backup/archive"
	"github.com/hawser-kv/hawser/internal/tenancy"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/placement/meta"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// DefaultUnknownLeaseTTL is the default of RestoreOptions.UnknownLeaseTTL. It leaves time to start
// the cluster and its clients, and does not keep the lock of a dead client for long.
const DefaultUnknownLeaseTTL = 600

// addEndedLeases adds the leases that have keys at the point, but had ended when its last file was
// written. Their TTLs depend on other files than the point's, so they enter the fingerprint. A dangling lease stays missing.
func (r *Restore) addEndedLeases(ctx context.Context, p *archive.Point, state archive.State) error {
	ended := tenancy.UsesLease{}
	full := p.Files[0]
	err := r.eachKey(ctx, p, func(v *mvcc.Version) {
		_, wasDangling := slices.BinarySearch(full.DanglingLeases, v.Lease)
		dangles := wasDangling && v.Revision <= full.Revision // A later put shows that the ID was granted again.
		if v.Lease != 0 && state.Leases[v.Lease] == 0 && !dangles {
			ended.Add(v.Lease, v.Key)
		}
	})
	if err != nil || len(ended) == 0 {
		return err
	}
	ids := slices.Sorted(maps.Keys(ended))
	ttls, err := p.FindTTLs(ctx, ids)
	if err != nil {
		return err
	}
	users, err := state.Users() // The restore of a prefix has none in r.Meta.
	if err != nil {
		return err
	}
	tenants := placementpb.NewTenantSet(users.Tenants)
	content := slices.Clone(r.Fingerprint[:])
	for _, id := range ids {
		if ttls[id] == 0 {
			r.UnknownLeases = append(r.UnknownLeases, id)
		}
		ttl := min(cmp.Or(ttls[id], r.opts.UnknownLeaseTTL, DefaultUnknownLeaseTTL), maxLeaseTTL)
		r.Meta.Leases = append(r.Meta.Leases, meta.RestoredLease{ID: id, TTL: ttl, Tenant: tenancy.PresumedLeaseOwner(tenants, id, ended[id])})
		content = binary.AppendVarint(binary.AppendVarint(content, id), ttl)
	}
	r.Fingerprint = sha256.Sum256(content)
	return nil
}
