package raftgroup

import (
	"slices"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/tracker"
)

// standing is how a voter compares with the others whose nodes are not gone (Config.Prefers). It only
// orders campaigns. Every voter still campaigns, and votes for any other.
type standing uint8

const (
	// equal: all of them are preferred, or none.
	equal standing = iota
	favored
	deferring
)

func (g *Group) standing() standing {
	own := g.prefers(g.replica)
	differs := func(id uint64) bool { return !slices.Contains(g.gone, id) && g.prefers(id) != own }
	switch {
	case !slices.ContainsFunc(g.voters, differs):
		return equal
	case own:
		return favored
	}
	return deferring
}

// due returns the silence after which the replica campaigns. Favored voters use the first half of the
// span of timeouts, and deferring ones the second, so no election begins later than it could among equals.
func (t *electionTimer) due() int {
	if t.standing == equal || t.timeout < t.ticks {
		return t.timeout
	}
	extra := (t.timeout - t.ticks) / 2
	if t.standing == deferring {
		extra += t.ticks / 2
	}
	return t.ticks + extra
}

// hasteDelay returns the ticks for which a replica waits beyond its turn, so that a preferred voter can win.
func (g *Group) hasteDelay() int {
	if g.standing() == deferring {
		return hasteTicks
	}
	return 0
}

// awaitsPreferredHeir reports whether only preferred voters may take over from this leader, because some are not
// preferred and a preferred one keeps up. It does not go by RecentActive, which raft clears in each election timeout.
func (g *Group) awaitsPreferredHeir(last uint64) bool {
	var ready, others bool
	g.rn.WithProgress(func(id uint64, typ raft.ProgressType, p tracker.Progress) {
		switch {
		case id == g.replica || typ != raft.ProgressTypePeer || g.isLeaving(id):
		case !g.prefers(id):
			others = true
		case g.Sleep.Hears(id) && g.Sleep.other(id).silent < lateTicks && isNear(&p, last):
			ready = true
		}
	})
	return ready && others
}
