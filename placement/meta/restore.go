package meta

import (
	"fmt"

	"github.com/cockroachdb/pebble/v2"

	"github.com/hawser-kv/hawser/internal/clock"
	"github.com/hawser-kv/hawser/placement/auth"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// Restored is what a cluster takes over from a snapshot.
type Restored struct {
	Revision, Compacted int64
	Leases              []RestoredLease
	Auth                *auth.State
	// Configuration may be nil.
	Configuration *placementpb.Configuration
	// Floors are those above Compacted. They may be nil.
	Floors placementpb.Floors
	// FormerFloors are those of removed tenants.
	FormerFloors []*placementpb.Floor
	// BumpPending and BumpBasis are as in Header.
	BumpPending bool
	BumpBasis   clock.Marks
}

// RestoredLease is a lease and the ranges that hold its keys.
type RestoredLease struct {
	ID, TTL, Remaining int64
	// Tenant is as in Lease.
	Tenant uint64
	// Ranges are positions in key order.
	Ranges []int
}

// StageRestored writes the state of a cluster that starts from a snapshot: bootstrap is applied,
// all ranges are inactive at the snapshot's revision, and the bound is that revision.
func StageRestored(b *pebble.Batch, bootstrap *placementpb.Bootstrap, r *Restored) error {
	s := New()
	changes, err := s.Apply(0, 0, &placementpb.MetaCommand{Command: &placementpb.MetaCommand_Bootstrap{Bootstrap: bootstrap}})
	if err != nil {
		return fmt.Errorf("restored meta state: %w", err)
	}
	e := &entry{changes: changes}
	s.Bound, s.Compacted = r.Revision, r.Compacted
	s.BumpPending, s.BumpBasis = r.BumpPending, string(r.BumpBasis.Encode())
	e.setHeader(&s.Header)
	ranges := s.Ranges()
	for _, one := range ranges {
		one.Mark = r.Revision
		e.setRange(one)
	}
	authRows(r.Auth.CreatedBy(r.Revision).Snapshot(), e.set)
	for _, f := range r.Floors.List() {
		e.set(rowKey(floorRow, f.Tenant), f)
	}
	for _, f := range r.FormerFloors {
		e.set(formerFloorKey(f), f)
	}
	e.setPolicy(r.Configuration.GetPolicy())
	if settings := r.Configuration.GetSettings(); settings != nil {
		e.set(rowKey(membershipRow), &placementpb.MembershipHeader{Settings: settings})
	}
	if err := s.Stage(b, e.changes); err != nil {
		return err
	}
	for _, l := range r.Leases {
		e := &entry{}
		e.setLease(l.ID, &Lease{TTL: l.TTL, Remaining: l.Remaining, Tenant: l.Tenant})
		for _, i := range l.Ranges {
			d := ranges[i].Desc
			e.set(rowKey(leasePairRow, uint64(l.ID), d.RangeId), &placementpb.MetaLeasePair{Lease: l.ID, RangeId: d.RangeId, Epoch: d.Epoch})
		}
		if err := s.Stage(b, e.changes); err != nil {
			return err
		}
	}
	return nil
}
