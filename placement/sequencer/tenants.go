package sequencer

import (
	"maps"
	"slices"

	"google.golang.org/protobuf/proto"

	tenantfloors "github.com/hawser-kv/hawser/internal/tenancy/floors"
	"github.com/hawser-kv/hawser/internal/tenancy/leaseid"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// This file has the rules for tenants (R15).

// completeTenantChange returns the change to propose. A new tenant gets the next id to which no lease or floor
// belongs. Creating or dropping a tenant compacts its prefix at the newest revision, unless that is unused.
func (s *Sequencer) completeTenantChange(c *placementpb.TenantChange) (*placementpb.AuthChange, error) {
	c = proto.CloneOf(c)
	c.Floor = nil
	if c.Tenant != nil {
		c.Tenant.LeaseSecret = nil
	}
	if addsLeaseSecret(c) || isImportStep(c) {
		c.Tenant.LeaseSecret, c.Tenant.Created = s.cfg.NewSecret()[:leaseid.SecretBytes], s.bound.revision() // each step takes what it needs
	}
	if t := s.authentication.proposed.Tenants().ByID(c.Tenant.GetId()); t != nil && c.Action == placementpb.TenantChange_ACTION_FINISH_REMOVAL {
		c.Floor = &placementpb.Floor{Tenant: t.Id, Prefix: t.Prefix, Revision: s.bound.revision()}
		if c.Unused {
			c.Floor.Revision = max(s.floors.proposed.Of(t), 1)
		}
	}
	if c.Action == placementpb.TenantChange_ACTION_CREATE && c.Tenant != nil {
		used := map[uint64]bool{}
		c.Tenant.Id, c.Tenant.Created = s.authentication.proposed.LastTenant()+1, s.bound.revision()
		// While the removal of a predecessor is not committed, its floor is unknown.
		if t := c.Tenant; c.Unused && len(s.authentication.committed.Tenants().Overlapping(t.Prefix, t.End())) == 0 {
			t.Created = max(s.floors.outside(t.Prefix, t.End()), s.compaction.proposed, 1)
		}
		for _, left := range s.floors.former {
			used[left.Tenant] = true
		}
		s.leasing.table.EachID(func(lease int64) {
			if id := s.leasing.owners.tenantOf(lease); id >= c.Tenant.Id {
				used[id] = true
			}
		})
		for used[c.Tenant.Id] {
			c.Tenant.Id++
		}
	}
	return &placementpb.AuthChange{Change: &placementpb.AuthChange_Tenant{Tenant: c}}, nil
}

func addsLeaseSecret(c *placementpb.TenantChange) bool {
	return c.GetAction() == placementpb.TenantChange_ACTION_ADD_LEASE_SECRET && c.Tenant != nil
}

// floors are the compacted revisions of the tenants and of the keys outside them. Requests are
// validated against the proposed ones, and nodes are told the committed ones.
type floors struct {
	proposed, committed placementpb.Floors
	// former are the committed floors of removed tenants.
	former tenantfloors.Former
	// recent are the committed rises that some node's newest cut may lack.
	recent []floorChange
}

// floorChange is a committed command, by its number among all changes.
type floorChange struct {
	number uint64
	risen  []*placementpb.Floor
}

func newFloors(stored placementpb.Floors, former tenantfloors.Former) floors {
	return floors{proposed: maps.Clone(stored), committed: maps.Clone(stored), former: former}
}

// outside returns the highest floor in a span that has no tenant.
func (f *floors) outside(start, end []byte) int64 {
	return max(f.proposed.Of(nil), f.former.Forgotten(), f.former.ByKey().Highest(start, end))
}

// authCommitted takes a committed change of the auth state, by its number among all changes.
func (f *floors) authCommitted(c *placementpb.AuthChange, number uint64) {
	f.committed.AuthChanged(c)
	if left := c.GetTenant().GetFloor(); left != nil {
		f.former, _ = f.former.With(left)
		f.recent = append(f.recent, floorChange{number, []*placementpb.Floor{left}})
	}
}

// fill puts into the cut what rose after the number.
func (f *floors) fill(cut *placementpb.Cut, after uint64) {
	for _, c := range f.recent {
		if c.number > after {
			cut.Floors = append(cut.Floors, c.risen...)
		}
	}
}

// forget drops the rises that no node's newest cut lacks.
func (f *floors) forget(sent uint64) {
	f.recent = slices.DeleteFunc(f.recent, func(c floorChange) bool { return c.number <= sent })
}

// movesFloors reports whether a compaction is for a part of the keyspace. The last tenant may have
// left the floor of the other keys above the cluster's compacted revision.
func (s *Sequencer) movesFloors(c *placementpb.CompactRequest) bool {
	return c.Tenant != 0 || c.Retention != nil || s.authentication.proposed.Tenants().Len() > 0 ||
		s.floors.proposed.Of(nil) > s.compaction.proposed
}

// raiseFloors answers a compaction for which movesFloors holds. An answer without an entry may rest
// on any proposal, so it waits for all (I6).
func (s *Sequencer) raiseFloors(n *node, c *placementpb.CompactRequest) {
	refuse := func(reason placementpb.RefusalReason) {
		s.speech.refuseCompact(n, c, reason, s.bound.revision(), s.speech.rounds.needed(), s.proposals.newest)
	}
	if c.Retention == nil && s.leasing.owners.fenced(c.Tenant) { // its answer would have a revision from after the fence (R20)
		refuse(placementpb.RefusalReason_REFUSAL_REASON_STALE_PERMIT)
		return
	}
	asked := c.Retention.GetFloors()
	if c.Retention == nil {
		asked = []*placementpb.Floor{{Tenant: c.Tenant, Revision: c.Revision}}
	}
	cmd := &placementpb.RaiseFloors{}
	for _, f := range asked {
		switch reason := s.judgeFloor(f); {
		case reason == 0:
			s.floors.proposed[f.Tenant] = f.Revision
			cmd.Floors = append(cmd.Floors, f)
		case c.Retention == nil:
			refuse(reason)
			return
		}
	}
	// The cluster follows at the pace of the retention task: each of its compactions costs every node
	// a checkpoint.
	tenants := s.authentication.proposed.Tenants()
	if c.Retention != nil || tenants.Len() == 0 {
		if lowest := s.holds.restrain(s.floors.proposed.Lowest(tenants)); lowest > s.compaction.proposed {
			s.compaction.proposed, cmd.Compacted = lowest, &lowest
		}
	}
	if len(cmd.Floors) == 0 && cmd.Compacted == nil {
		refuse(placementpb.RefusalReason_REFUSAL_REASON_COMPACTED)
		return
	}
	s.compaction.barrier = s.proposals.propose(&placementpb.MetaCommand{Command: &placementpb.MetaCommand_RaiseFloors{RaiseFloors: cmd}},
		proposal{node: n, session: n.session, request: c.Id})
}

// judgeFloor returns the reason why a floor cannot rise to a revision, or 0.
func (s *Sequencer) judgeFloor(f *placementpb.Floor) placementpb.RefusalReason {
	switch t := s.authentication.proposed.Tenants().ByID(f.Tenant); {
	case t == nil && f.Tenant != 0:
		return placementpb.RefusalReason_REFUSAL_REASON_STALE_PERMIT
	case f.Revision <= max(s.floors.proposed.Of(t), s.compaction.proposed):
		return placementpb.RefusalReason_REFUSAL_REASON_COMPACTED
	case f.Revision > s.bound.revision():
		return placementpb.RefusalReason_REFUSAL_REASON_FUTURE_REVISION
	}
	return 0
}

// compactionApplied takes a committed compaction of either kind, which is the newest change.
func (s *Sequencer) compactionApplied(cmd *placementpb.MetaCommand) {
	raise := cmd.GetRaiseFloors()
	if raise == nil {
		s.compaction.committed = cmd.GetCompact().Revision
		return
	}
	if raise.Compacted != nil {
		s.compaction.committed = *raise.Compacted
	}
	s.floors.committed.Set(raise.Floors)
	s.floors.recent = append(s.floors.recent, floorChange{s.changes.newest, raise.Floors})
}
