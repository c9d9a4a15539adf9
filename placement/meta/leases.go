package meta

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

// Lease is one lease in the meta state.
type Lease struct {
	// TTL in seconds. Remaining, if not 0, is what of it was left at the last
	// checkpoint.
	TTL, Remaining int64
	// Owner is the id of the user who asked for it, or 0.
	Owner uint64
	// Tenant is the id of the tenant that has it outside its block, or 0 (R15).
	Tenant uint64
	// Pairs are in the order in which they were recorded, or loaded.
	Pairs []LeasePair
}

// LeasePair says that keys of the span that the range had at the epoch may be
// attached to a lease. That holds whatever became of the range, so a split copies no pairs (R8).
type LeasePair struct{ RangeID, Epoch uint64 }

// Lease returns the lease with the id, or nil. The caller must not modify it.
func (s *State) Lease(id int64) *Lease { return s.leases[id] }

// LeaseIDs returns the ids of all leases, ascending.
func (s *State) LeaseIDs() []int64 { return slices.Sorted(maps.Keys(s.leases)) }

// Leases is the number of leases.
func (s *State) Leases() int { return len(s.leases) }

// EachLease visits all leases, in any order. f must not modify them.
func (s *State) EachLease(f func(id int64, l *Lease)) {
	// In any order, as it says.
	for id, l := range s.leases {
		f(id, l)
	}
}

func (s *State) grantLeases(e *entry, g *placementpb.GrantLeases) error {
	for i, l := range g.Leases {
		same := func(o *placementpb.MetaLease) bool { return o.Lease == l.Lease }
		if l.Lease == 0 || l.Ttl <= 0 || l.Remaining != 0 || s.leases[l.Lease] != nil || slices.ContainsFunc(g.Leases[:i], same) {
			return e.invalid("grant of lease %x for %d s", uint64(l.Lease), l.Ttl)
		}
	}
	for _, l := range g.Leases {
		s.leases[l.Lease] = &Lease{TTL: l.Ttl, Owner: l.Owner, Tenant: l.Tenant}
		e.setLease(l.Lease, s.leases[l.Lease])
	}
	return nil
}

func (s *State) checkpointLeases(e *entry, c *placementpb.CheckpointLeases) error {
	for _, l := range c.Leases {
		if of := s.leases[l.Lease]; of == nil || l.Remaining < 0 || l.Remaining > of.TTL {
			return e.invalid("checkpoint of lease %x with %d s left", uint64(l.Lease), l.Remaining)
		}
	}
	for _, l := range c.Leases {
		of := s.leases[l.Lease]
		of.Remaining = l.Remaining
		e.setLease(l.Lease, of)
	}
	return nil
}

func (s *State) recordLeases(e *entry, c *placementpb.RecordLeases) error {
	for _, p := range c.Pairs {
		if err := s.checkPair(e, p); err != nil {
			return err
		}
	}
	for _, p := range c.Pairs {
		s.addPair(e, p)
	}
	return nil
}

// checkPair says whether a pair may be recorded.
func (s *State) checkPair(e *entry, p *placementpb.MetaLeasePair) error {
	r := s.ranges[p.RangeId]
	if s.leases[p.Lease] == nil || r == nil || r.Desc.Epoch != p.Epoch {
		return e.invalid("lease %x on r%d epoch %d", uint64(p.Lease), p.RangeId, p.Epoch)
	}
	return nil
}

// addPair records a pair of a range's current epoch. A range keeps its start, so of two pairs of
// the same range one covers the other: the wider one stays.
func (s *State) addPair(e *entry, p *placementpb.MetaLeasePair) {
	l := s.leases[p.Lease]
	r := s.ranges[p.RangeId]
	switch i := slices.IndexFunc(l.Pairs, func(old LeasePair) bool { return old.RangeID == p.RangeId }); {
	case i < 0:
		l.Pairs = append(l.Pairs, LeasePair{p.RangeId, p.Epoch})
		s.pairs[p.RangeId]++
	case SpanAt(r.Desc, r.Ends, l.Pairs[i].Epoch).Covers(r.Desc.Span()):
		return
	default:
		l.Pairs[i].Epoch = p.Epoch
	}
	e.set(rowKey(leasePairRow, uint64(p.Lease), p.RangeId), p)
}

// revokeLease ends a lease.
func (s *State) revokeLease(e *entry, id int64) {
	l := s.leases[id]
	delete(s.leases, id)
	e.drop(rowKey(leaseRow, uint64(id)))
	for _, p := range l.Pairs {
		e.drop(rowKey(leasePairRow, uint64(id), p.RangeID))
		if s.pairs[p.RangeID]--; s.pairs[p.RangeID] == 0 {
			delete(s.pairs, p.RangeID)
			s.unnamed(e, p.RangeID)
		}
	}
}

// setLease stages the row of a lease as it is now.
func (e *entry) setLease(id int64, l *Lease) {
	e.set(rowKey(leaseRow, uint64(id)), &placementpb.MetaLease{Lease: id, Ttl: l.TTL, Remaining: l.Remaining, Owner: l.Owner, Tenant: l.Tenant})
}

func (s *State) loadLease(m *placementpb.MetaLease) error {
	if m.Lease == 0 || m.Ttl <= 0 || m.Remaining < 0 || m.Remaining > m.Ttl {
		return fmt.Errorf("lease %x with %d s of %d", uint64(m.Lease), m.Remaining, m.Ttl)
	}
	s.leases[m.Lease] = &Lease{TTL: m.Ttl, Remaining: m.Remaining, Owner: m.Owner, Tenant: m.Tenant}
	return nil
}

// loadPair runs after the leases are loaded.
func (s *State) loadPair(m *placementpb.MetaLeasePair) error {
	l := s.leases[m.Lease]
	if l == nil {
		return fmt.Errorf("lease %x on r%d", uint64(m.Lease), m.RangeId)
	}
	l.Pairs = append(l.Pairs, LeasePair{m.RangeId, m.Epoch})
	s.pairs[m.RangeId]++
	return nil
}

func (s *State) checkLeases() error {
	// In any order: only which of several damages is named depends on it.
	for id, l := range s.leases {
		for _, p := range l.Pairs {
			if r := cmp.Or(s.ranges[p.RangeID], s.former[p.RangeID]); r == nil || p.Epoch == 0 || p.Epoch > r.Desc.Epoch {
				return corruptState("lease %x on r%d epoch %d", uint64(id), p.RangeID, p.Epoch)
			}
		}
	}
	return nil
}
