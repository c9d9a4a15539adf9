package sequencer

import (
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/proto/leaseid"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// This file has the rules for tenants (R15).

// completeTenantChange returns the change to propose. A new tenant gets the next id to which no lease or floor
// belongs. Creating or dropping a tenant compacts its prefix at the newest revision, unless that is unused.
func (a *authentication) completeTenantChange(c *placementpb.TenantChange) *placementpb.TenantChange {
	c = proto.CloneOf(c)
	c.Floor = nil
	if c.Tenant != nil {
		c.Tenant.LeaseSecret = nil
	}
	if addsLeaseSecret(c) || isImportStep(c) {
		c.Tenant.LeaseSecret, c.Tenant.Created = a.newSecret()[:leaseid.SecretBytes], a.bound.revision() // each step takes what it needs
	}
	if t := a.proposed.Auth().Tenants().ByID(c.Tenant.GetId()); t != nil && c.Action == placementpb.TenantChange_ACTION_FINISH_REMOVAL {
		c.Floor = &placementpb.Floor{Tenant: t.Id, Prefix: t.Prefix, Revision: a.bound.revision()}
		if c.Unused {
			c.Floor.Revision = max(a.proposed.Floors().Of(t), 1)
		}
	}
	if c.Action == placementpb.TenantChange_ACTION_CREATE && c.Tenant != nil {
		used := map[uint64]bool{}
		c.Tenant.Id, c.Tenant.Created = a.proposed.Auth().LastTenant()+1, a.bound.revision()
		// While the removal of a predecessor is not committed, its floor is unknown.
		if t := c.Tenant; c.Unused && len(a.committed.Auth().Tenants().Overlapping(t.Prefix, t.End())) == 0 {
			t.Created = max(a.proposed.Floors().Of(nil), a.committed.FormerFloors.Forgotten(), a.committed.FormerFloors.ByKey().Highest(t.Prefix, t.End()), a.proposed.Compacted, 1)
		}
		for _, left := range a.committed.FormerFloors {
			used[left.Tenant] = true
		}
		for id := range a.leasing.tenants() { // in any order: it fills a set
			if id >= c.Tenant.Id {
				used[id] = true
			}
		}
		for used[c.Tenant.Id] {
			c.Tenant.Id++
		}
	}
	return c
}

func addsLeaseSecret(c *placementpb.TenantChange) bool {
	return c.GetAction() == placementpb.TenantChange_ACTION_ADD_LEASE_SECRET && c.Tenant != nil
}

// movesFloors reports whether a compaction is for a part of the keyspace. The last tenant may have
// left the floor of the other keys above the cluster's compacted revision.
func (c *compaction) movesFloors(r *placementpb.CompactRequest) bool {
	return r.Tenant != 0 || r.Retention != nil || c.proposed.Auth().Tenants().Len() > 0 ||
		c.proposed.Floors().Of(nil) > c.proposed.Compacted
}

// raiseFloors answers a compaction for which movesFloors holds. An answer without an entry may rest
// on any proposal, so it waits for all (I6).
func (c *compaction) raiseFloors(n *node, r *placementpb.CompactRequest) {
	refuse := func(reason placementpb.RefusalReason) {
		c.speech.answer(n, compactRefusal(r, reason, c.bound.revision()), c.proposals.newest)
	}
	if r.Retention == nil && c.fenced(r.Tenant) { // its answer would have a revision from after the fence (R20)
		refuse(placementpb.RefusalReason_REFUSAL_REASON_STALE_PERMIT)
		return
	}
	asked := r.Retention.GetFloors()
	if r.Retention == nil {
		asked = []*placementpb.Floor{{Tenant: r.Tenant, Revision: r.Revision}}
	}
	cmd := &placementpb.RaiseFloors{}
	for _, f := range asked {
		switch reason := c.judgeFloor(f); {
		case reason == 0:
			c.drafter.draft(&placementpb.MetaCommand_RaiseFloors{RaiseFloors: &placementpb.RaiseFloors{Floors: []*placementpb.Floor{f}}})
			cmd.Floors = append(cmd.Floors, f)
		case r.Retention == nil:
			refuse(reason)
			return
		}
	}
	// The cluster follows at the pace of the retention task: each of its compactions costs every node
	// a checkpoint.
	tenants := c.proposed.Auth().Tenants()
	if r.Retention != nil || tenants.Len() == 0 {
		if lowest := c.holds.restrain(c.proposed.Floors().Lowest(tenants)); lowest > c.proposed.Compacted {
			c.proposed.Compacted, cmd.Compacted = lowest, &lowest
		}
	}
	if len(cmd.Floors) == 0 && cmd.Compacted == nil {
		refuse(placementpb.RefusalReason_REFUSAL_REASON_COMPACTED)
		return
	}
	c.proposeFloors(cmd, c.acknowledgement(askerOf(n, r.Id)))
}

// proposeFloors proposes floors that have risen in the proposed state, and calls done when they are published.
func (c *compaction) proposeFloors(cmd *placementpb.RaiseFloors, done func()) {
	c.barrier = c.proposals.propose(&placementpb.MetaCommand_RaiseFloors{RaiseFloors: cmd}, func() {
		c.changes.publish()
		c.changes.floors.add(c.changes.newest, cmd.Floors...)
	}, done)
}

// judgeFloor returns the reason why a floor cannot rise to a revision, or 0.
func (c *compaction) judgeFloor(f *placementpb.Floor) placementpb.RefusalReason {
	switch t := c.proposed.Auth().Tenants().ByID(f.Tenant); {
	case t == nil && f.Tenant != 0:
		return placementpb.RefusalReason_REFUSAL_REASON_STALE_PERMIT
	case f.Revision <= max(c.proposed.Floors().Of(t), c.proposed.Compacted):
		return placementpb.RefusalReason_REFUSAL_REASON_COMPACTED
	case f.Revision > c.bound.revision():
		return placementpb.RefusalReason_REFUSAL_REASON_FUTURE_REVISION
	}
	return 0
}
