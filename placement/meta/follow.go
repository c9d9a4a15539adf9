package meta

import (
	"cmp"
	"slices"

	"github.com/hawser-kv/hawser/internal/tenancy"
	"github.com/hawser-kv/hawser/placement/auth"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// Follow returns the follow state, or nil. The result is immutable.
func (s *State) Follow() *placementpb.FollowState { return s.follow }

// applyFollow changes several parts of the state, so that a revision, its data and its leases commit together (R14).
func (s *State) applyFollow(e *entry, c *placementpb.FollowCommand) error {
	if err := s.checkFollow(e, c); err != nil {
		return err
	}
	if c.Auth != nil {
		users, err := auth.FromSnapshot(c.Auth)
		if err != nil {
			return e.invalid("ingest of authentication: %v", err)
		}
		s.replaceAuth(e, users)
		for _, left := range c.FormerFloors {
			s.dropFloor(e, tenancy.Removal(left))
		}
	}
	if c.State != nil {
		if !s.follow.ReadOnly() && c.State.ReadOnly() {
			s.forgetCheckpoints(e)
		}
		s.follow = c.State
		e.set(rowKey(followRow), c.State)
	}
	s.Bound = cmp.Or(c.Revision, s.Bound)
	s.Compacted = cmp.Or(c.Compact, s.Compacted)
	e.setHeader(&s.Header)
	for _, l := range c.Leases {
		if s.leases[l.Lease] == nil {
			s.leases[l.Lease] = &Lease{}
		}
		s.leases[l.Lease].TTL, s.leases[l.Lease].Tenant = l.Ttl, l.Tenant
		e.setLease(l.Lease, s.leases[l.Lease])
	}
	if c.Transaction != nil {
		if err := s.transaction(e, c.Transaction); err != nil {
			return err
		}
	}
	for _, id := range c.DropLeases {
		s.revokeLease(e, id)
	}
	return nil
}

// checkFollow finds what would keep a part of the command from being applied.
func (s *State) checkFollow(e *entry, c *placementpb.FollowCommand) error {
	ingests := c.Transaction != nil || len(c.Leases)+len(c.DropLeases) > 0 || c.Auth != nil
	bound := cmp.Or(c.Revision, s.Bound)
	switch {
	case ingests && !s.follow.Ingests():
		return e.invalid("ingest in mode %s", s.follow.GetMode())
	case bound < max(FirstRevision, s.Compacted) || bound < s.Bound && s.follow.ReadOnly():
		return e.invalid("follow at revision %d: compacted %d, bound %d", bound, s.Compacted, s.Bound)
	case c.Compact != 0 && (c.Compact <= s.Compacted || c.Compact > bound):
		return e.invalid("compaction at %d: compacted %d, bound %d", c.Compact, s.Compacted, bound)
	case c.Transaction.GetRevision() > bound || len(c.Transaction.GetRevokes()) > 0:
		return e.invalid("ingest at %d: bound %d, %d revokes", c.Transaction.Revision, bound, len(c.Transaction.Revokes))
	}
	added := make(map[int64]bool, len(c.Leases))
	for _, l := range c.Leases {
		if l.Lease == 0 || l.Ttl <= 0 {
			return e.invalid("ingest of lease %x for %d s", uint64(l.Lease), l.Ttl)
		}
		added[l.Lease] = true
	}
	for _, p := range c.Transaction.GetParticipants() {
		unknown := func(id int64) bool { return s.leases[id] == nil && !added[id] }
		if r := s.Range(p.RangeId); r == nil || !r.Active || r.Desc.Epoch != p.Epoch || slices.ContainsFunc(p.Leases, unknown) {
			return e.invalid("ingest at %d: participant r%d epoch %d", c.Revision, p.RangeId, p.Epoch)
		}
	}
	for i, id := range c.DropLeases {
		if s.leases[id] == nil || i > 0 && id <= c.DropLeases[i-1] {
			return e.invalid("ingest drops lease %x", uint64(id))
		}
	}
	return nil
}

// forgetCheckpoints gives all leases their whole TTL. No checkpoint is made while read-only.
func (s *State) forgetCheckpoints(e *entry) {
	var noted []int64
	// In any order: sorted below.
	for id, l := range s.leases {
		if l.Remaining != 0 {
			noted = append(noted, id)
		}
	}
	slices.Sort(noted)
	for _, id := range noted {
		s.leases[id].Remaining = 0
		e.setLease(id, s.leases[id])
	}
}
