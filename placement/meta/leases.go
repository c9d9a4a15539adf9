package meta

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

// leases is the part with the client leases, and with the ranges that each is used
// in (R8).
//
// Each pair is of a lease that exists and of a range, current or former, and a lease has at most one of a
// range. A pair names the epoch that the range had, and stands for the keys of the
// span that the range had then, whatever became of the range: so a split, which
// would have to copy the pairs of all leases of the range to its right half, copies
// none (Range.SpanAt).
type leases struct {
	directory *directory
	all       map[int64]*Lease
	// pairs counts the pairs that name each range.
	pairs map[uint64]int
}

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
// attached to a lease.
type LeasePair struct{ RangeID, Epoch uint64 }

// Lease returns the lease with the id, or nil. The caller must not modify it.
func (s *State) Lease(id int64) *Lease { return s.leases.all[id] }

// LeaseIDs returns the ids of all leases, ascending.
func (s *State) LeaseIDs() []int64 { return slices.Sorted(maps.Keys(s.leases.all)) }

// Leases is the number of leases.
func (s *State) Leases() int { return len(s.leases.all) }

// EachLease visits all leases, in any order. f must not modify them.
func (s *State) EachLease(f func(id int64, l *Lease)) {
	// In any order, as it says.
	for id, l := range s.leases.all {
		f(id, l)
	}
}

// on returns the pair with the range.
func (l *Lease) on(rangeID uint64) (place int, found bool) {
	place = slices.IndexFunc(l.Pairs, func(p LeasePair) bool { return p.RangeID == rangeID })
	return place, place >= 0
}

func (ls *leases) grant(e *entry, g *placementpb.GrantLeases) error {
	for i, l := range g.Leases {
		same := func(o *placementpb.MetaLease) bool { return o.Lease == l.Lease }
		if l.Lease == 0 || l.Ttl <= 0 || l.Remaining != 0 || ls.all[l.Lease] != nil || slices.ContainsFunc(g.Leases[:i], same) {
			return e.invalid("grant of lease %x for %d s", uint64(l.Lease), l.Ttl)
		}
	}
	for _, l := range g.Leases {
		ls.all[l.Lease] = &Lease{TTL: l.Ttl, Owner: l.Owner, Tenant: l.Tenant}
		e.setLease(l.Lease, ls.all[l.Lease])
	}
	return nil
}

func (ls *leases) checkpoint(e *entry, c *placementpb.CheckpointLeases) error {
	for _, l := range c.Leases {
		if of := ls.all[l.Lease]; of == nil || l.Remaining < 0 || l.Remaining > of.TTL {
			return e.invalid("checkpoint of lease %x with %d s left", uint64(l.Lease), l.Remaining)
		}
	}
	for _, l := range c.Leases {
		of := ls.all[l.Lease]
		of.Remaining = l.Remaining
		e.setLease(l.Lease, of)
	}
	return nil
}

func (ls *leases) record(e *entry, c *placementpb.RecordLeases) error {
	for _, p := range c.Pairs {
		if err := ls.checkPair(e, p); err != nil {
			return err
		}
	}
	for _, p := range c.Pairs {
		ls.add(e, p)
	}
	return nil
}

// checkPair says whether a pair may be recorded.
func (ls *leases) checkPair(e *entry, p *placementpb.MetaLeasePair) error {
	r := ls.directory.ranges[p.RangeId]
	if ls.all[p.Lease] == nil || r == nil || r.Desc.Epoch != p.Epoch {
		return e.invalid("lease %x on r%d epoch %d", uint64(p.Lease), p.RangeId, p.Epoch)
	}
	return nil
}

// add records a pair of a range's current epoch. A range keeps its start, so of two pairs of
// the same range one covers the other: the wider one stays.
func (ls *leases) add(e *entry, p *placementpb.MetaLeasePair) {
	l := ls.all[p.Lease]
	r := ls.directory.ranges[p.RangeId]
	switch i, found := l.on(p.RangeId); {
	case !found:
		l.Pairs = append(l.Pairs, LeasePair{p.RangeId, p.Epoch})
		ls.pairs[p.RangeId]++
	case SpanAt(r.Desc, r.Ends, l.Pairs[i].Epoch).Covers(r.Desc.Span()):
		return
	default:
		l.Pairs[i].Epoch = p.Epoch
	}
	e.set(rowKey(leasePairRow, uint64(p.Lease), p.RangeId), &placementpb.MetaLeasePair{
		Lease: p.Lease, RangeId: p.RangeId, Epoch: p.Epoch})
}

// revoke ends a lease.
func (ls *leases) revoke(e *entry, id int64) {
	l := ls.all[id]
	delete(ls.all, id)
	e.drop(rowKey(leaseRow, uint64(id)))
	for _, p := range l.Pairs {
		e.drop(rowKey(leasePairRow, uint64(id), p.RangeID))
		if ls.pairs[p.RangeID]--; ls.pairs[p.RangeID] == 0 {
			delete(ls.pairs, p.RangeID)
			ls.directory.unnamed(e, p.RangeID)
		}
	}
}

// setLease stages the row of a lease as it is now.
func (e *entry) setLease(id int64, l *Lease) {
	e.set(rowKey(leaseRow, uint64(id)), &placementpb.MetaLease{Lease: id, Ttl: l.TTL, Remaining: l.Remaining, Owner: l.Owner, Tenant: l.Tenant})
}

func (ls *leases) loadLease(m *placementpb.MetaLease) error {
	if m.Lease == 0 || m.Ttl <= 0 || m.Remaining < 0 || m.Remaining > m.Ttl {
		return fmt.Errorf("lease %x with %d s of %d", uint64(m.Lease), m.Remaining, m.Ttl)
	}
	ls.all[m.Lease] = &Lease{TTL: m.Ttl, Remaining: m.Remaining, Owner: m.Owner, Tenant: m.Tenant}
	return nil
}

// loadPair runs after the leases are loaded.
func (ls *leases) loadPair(m *placementpb.MetaLeasePair) error {
	l := ls.all[m.Lease]
	if l == nil {
		return fmt.Errorf("lease %x on r%d", uint64(m.Lease), m.RangeId)
	}
	l.Pairs = append(l.Pairs, LeasePair{m.RangeId, m.Epoch})
	ls.pairs[m.RangeId]++
	return nil
}

func (ls *leases) check() error {
	// In any order: only which of several damages is named depends on it.
	for id, l := range ls.all {
		for _, p := range l.Pairs {
			if r := cmp.Or(ls.directory.ranges[p.RangeID], ls.directory.former[p.RangeID]); r == nil || p.Epoch == 0 || p.Epoch > r.Desc.Epoch {
				return corruptState("lease %x on r%d epoch %d", uint64(id), p.RangeID, p.Epoch)
			}
		}
	}
	return nil
}
