package tenantmove

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/hawser-kv/hawser/follow/ingest"
	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/internal/tenancy"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/importmark"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// leasesInFlight are granted or revoked at a time.
const leasesInFlight = 64

// lease is one that the tenant has.
type lease struct {
	ttl int64
	// named is at least the revision of the last put that has named it in this attempt.
	named int64
}

// readLeases learns the tenant's leases. Only the copy changes them afterwards.
func (c *tenantWriter) readLeases(t *background.Task, closed *placementpb.Tenant) error {
	listed, err := c.move.listLeases(t, c.move.id)
	c.leases = map[int64]lease{}
	for i, stored := range listed.GetLeaseIds() {
		c.leases[tenancy.LeaseMappingOf(closed).Seen(stored)] = lease{ttl: listed.LeaseTtls[i]}
	}
	return err
}

// Leases is ingest.Writer.Leases.
func (c *tenantWriter) Leases(t *background.Task) (all []ingest.Lease, asOf int64, err error) {
	err = c.inTurn(t, func() error {
		for _, id := range slices.Sorted(maps.Keys(c.leases)) {
			all = append(all, ingest.Lease{ID: id, TTL: c.leases[id].ttl})
		}
		asOf = c.Revision()
		return nil
	})
	return all, asOf, err
}

// SetLeases adds leases. A lease cannot change its TTL and keep its keys, so that is errReload.
func (c *tenantWriter) SetLeases(t *background.Task, leases []ingest.Lease) error {
	return c.change(t, func() error { return c.grant(t, leases) })
}

// DropLeases is ingest.Writer.DropLeases.
func (c *tenantWriter) DropLeases(t *background.Task, ids []int64, asOf int64) error {
	return c.change(t, func() error {
		return c.revoke(t, slices.DeleteFunc(slices.Clone(ids), func(id int64) bool { return c.leases[id].named > asOf }))
	})
}

// nameLeases grants the leases that changes need. One that has ended at the source is needed until its keys' deletions arrive.
func (c *tenantWriter) nameLeases(t *background.Task, changes []importmark.Change, revision int64) error {
	missing := map[int64]ingest.Lease{}
	for _, change := range changes {
		if _, ok := c.leases[change.Lease]; !ok && change.Lease != 0 {
			missing[change.Lease] = ingest.Lease{ID: change.Lease, TTL: c.move.MinTTL}
		}
	}
	if len(missing) > 0 {
		live, err := c.source.TTLs(t, slices.Sorted(maps.Keys(missing)))
		if err != nil {
			return fmt.Errorf("read the TTLs of the source's leases: %w", err)
		}
		for _, l := range live {
			missing[l.ID] = l
		}
		if err := c.grant(t, slices.SortedFunc(maps.Values(missing), func(a, b ingest.Lease) int { return cmp.Compare(a.ID, b.ID) })); err != nil {
			return err
		}
	}
	for _, change := range changes {
		if l, ok := c.leases[change.Lease]; ok {
			c.leases[change.Lease] = lease{l.ttl, revision}
		}
	}
	return nil
}

// hasOtherTTL reports whether the tenant has a lease's ID with another TTL.
func (c *tenantWriter) hasOtherTTL(l ingest.Lease) bool {
	have, ok := c.leases[l.ID]
	return ok && max(have.ttl, c.move.MinTTL) != max(l.TTL, c.move.MinTTL)
}

// otherTTLs returns the tenant's leases whose IDs the source has granted again, with another TTL.
func (c *tenantWriter) otherTTLs(current []ingest.Lease) (ids []int64) {
	for _, l := range current {
		if c.hasOtherTTL(l) {
			ids = append(ids, l.ID)
		}
	}
	return ids
}

func (c *tenantWriter) grant(t *background.Task, leases []ingest.Lease) error {
	var missing []ingest.Lease
	var doubtful []int64
	for _, l := range leases {
		switch _, ok := c.leases[l.ID]; {
		case !ok:
			missing, c.leases[l.ID] = append(missing, l), lease{ttl: l.TTL}
		case c.hasOtherTTL(l):
			doubtful = append(doubtful, l.ID)
		}
	}
	if len(doubtful) > 0 { // The caller's reading may be older than the copy's, of a lease that has ended.
		current, err := c.source.TTLs(t, doubtful)
		if err != nil {
			return fmt.Errorf("read the TTLs of the source's leases: %w", err)
		}
		if at := slices.IndexFunc(current, c.hasOtherTTL); at >= 0 {
			return fmt.Errorf("%w: the source has granted lease %x again, with another TTL", errReload, current[at].ID)
		}
	}
	return inParallel(t, missing, func(t *background.Task, l ingest.Lease) error {
		return c.permitted(t, func(closed *placementpb.Tenant, _ uint64) error {
			stored := tenancy.LeaseMappingOf(closed).Stored(l.ID)
			_, err := ask(t, func(done func(*placementpb.LeaseAnswer, error)) func() {
				return c.move.Sequencer.GrantLease(root, tenancy.LeaseOwnerToRecord(closed, stored), stored, l.TTL, done)
			})
			return err
		})
	})
}

func (c *tenantWriter) revoke(t *background.Task, ids []int64) error {
	for _, id := range ids {
		delete(c.leases, id)
	}
	return inParallel(t, ids, func(t *background.Task, id int64) error {
		err := c.permitted(t, func(closed *placementpb.Tenant, permit uint64) error {
			return background.AwaitErr(t, ingest.Timeout, func(done func(error)) func() {
				return c.move.Router.StartRevoke(permit, tenancy.LeaseMappingOf(closed).Stored(id), t.Group().Exec, done)
			})
		})
		if errors.Is(err, mvcc.ErrLeaseNotFound) {
			return nil
		}
		return err
	})
}

// inParallel calls f for each lease, until a call fails.
func inParallel[T any](t *background.Task, leases []T, f func(*background.Task, T) error) error {
	for part := range slices.Chunk(leases, leasesInFlight) {
		errs := make([]error, len(part))
		if !t.Parallel(len(part), func(t *background.Task, i int) { errs[i] = f(t, part[i]) }) {
			return context.Canceled
		}
		if err := cmp.Or(errs...); err != nil {
			return fmt.Errorf("change the tenant's leases: %w", err)
		}
	}
	return nil
}
