package planner

import "github.com/hawser-kv/hawser/proto/rangepb"

// Two members are partners if they share a range. This file says how many partners there may be,
// and lets a Layout prefer a destination that gains none.

const (
	// maxCopysetSize is the most replicas for which partners are limited.
	maxCopysetSize = 7
	// A repair prefers a partner until that holds more than another member by the mean bytes
	// divided by partnerPriceDivisor, for each partner that the other would gain.
	partnerPriceDivisor = 3
)

// partnerLimit bounds the partners of each member, and the pairs of partners in the cluster.
type partnerLimit struct{ each, pairs int }

// newPartnerLimit allows a mean of 2r-1 partners for r replicas, about twice the r-1 that any
// holder has. It always allows what a small cluster can have, so growing beyond one undoes nothing.
func newPartnerLimit(members, replicas int) partnerLimit {
	small := smallCluster(replicas)
	return partnerLimit{each: 2*replicas + 2, pairs: max(members*(2*replicas-1), small*(small-1)) / 2}
}

// smallCluster returns the most members that may all be partners.
func smallCluster(replicas int) int { return 2*replicas + 1 }

// WithCopysets returns the layout with partners limited, if on is set and the cluster is large
// enough for that to matter. Nothing must have been counted yet.
func (l Layout) WithCopysets(on bool) Layout {
	l.copysets = on && l.voters > 1 && l.voters <= maxCopysetSize && countMembers(l.members, (*Member).votes) > smallCluster(l.voters)
	return l
}

// memberSet is a set of indexes into Layout.members. It is a value, so that copies of a member share
// nothing. Beyond 256 members it has false positives, which only weaken a preference.
type memberSet [4]uint64

func (s *memberSet) add(i int)      { s[i/64%len(s)] |= 1 << (i % 64) }
func (s *memberSet) has(i int) bool { return s[i/64%len(s)]&(1<<(i%64)) != 0 }

// notePartners records that m shares a range with its holders, apart from except, which may be nil.
func (l Layout) notePartners(d *rangepb.RangeDescriptor, m, except *Member) {
	if !l.copysets {
		return
	}
	at := l.index[m.NodeID]
	for _, r := range d.Replicas {
		if i, ok := l.index[r.NodeId]; ok && &l.members[i] != except {
			m.partners.add(i)
			l.members[i].partners.add(at)
		}
	}
}

// strangers counts the holders of a range that are not partners of m, without the node except.
func (l Layout) strangers(d *rangepb.RangeDescriptor, m *Member, except uint64) (n int64) {
	if !l.copysets {
		return 0
	}
	for _, r := range d.Replicas {
		if i, ok := l.index[r.NodeId]; ok && r.NodeId != except && !m.partners.has(i) {
			n++
		}
	}
	return n
}

// partnerPrice returns the bytes that one more partner is worth.
func (l Layout) partnerPrice() (bytes int64) {
	if !l.copysets {
		return 0
	}
	for i := range l.members {
		bytes += l.members[i].Bytes / int64(len(l.members))
	}
	return bytes / partnerPriceDivisor
}

// FitsCopysets reports whether the cluster is large enough for Copysets to matter, and whether its
// ranges keep the limit as they are.
func (c *Cluster) FitsCopysets() (matters, fits bool) {
	l := RangeLayout(c.Members, c.Replicas).WithCopysets(true)
	if !l.copysets {
		return false, true
	}
	limit := newPartnerLimit(countMembers(l.members, (*Member).votes), l.voters)
	pairs, partners := map[[2]uint64]bool{}, map[uint64]int{}
	for i := range c.Ranges {
		replicas := c.Ranges[i].Desc.Replicas
		for _, x := range replicas {
			for _, y := range replicas {
				if pair := [2]uint64{x.NodeId, y.NodeId}; x != y && !pairs[pair] {
					pairs[pair] = true
					if partners[x.NodeId]++; partners[x.NodeId] > limit.each || len(pairs) > 2*limit.pairs {
						return true, false
					}
				}
			}
		}
	}
	return true, true
}
