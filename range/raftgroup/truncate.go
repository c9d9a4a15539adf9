package raftgroup

import (
	"math"

	"github.com/cockroachdb/pebble/v2"
	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/tracker"

	"github.com/hawser-kv/hawser/range/raftlog"
)

// cutter says how much of a log is kept for others.
type cutter struct {
	keepEntries, keepBytes, maxLog uint64
	budget                         *raftlog.Budget
	// minEntries and minBytes are worth a cut: truncateEntries, or keepEntries if these are
	// fewer, and truncateBytes. Less in tests.
	minEntries, minBytes uint64
}

// keepTail is how much of the applied log stays in memory: for the followers of a
// leader, while the node has room for it.
func (c *cutter) keepTail(leads bool) uint64 {
	if !leads || !c.budget.TailFree() {
		return 0
	}
	return c.keepBytes
}

// worth says whether a cut up to an index is worth its row.
func (c *cutter) worth(log *raftlog.Log, at uint64) bool {
	first, _ := log.FirstIndex()
	return at >= first && (at-first+1 >= c.minEntries || log.BytesTo(at) >= c.minBytes)
}

// forOthers returns where a log of several voters may be cut of what is applied
// durably. slowest is asked by a leader only.
func (c *cutter) forOthers(log *raftlog.Log, durableApplied uint64, leads bool, slowest func() (uint64, bool)) uint64 {
	at := log.TruncateAt(durableApplied, c.keepEntries, c.keepBytes)
	if !leads || !c.worth(log, at) {
		return at
	}
	needed, underWay := slowest()
	allowed := c.maxLog
	switch {
	case !c.budget.RowsFree():
		allowed = 0
	case underWay:
		allowed *= snapshotFactor
	}
	if log.Bytes() <= allowed {
		at = min(at, needed)
	}
	return at
}

// truncate cuts the log when that is worth it, of entries that are durably applied
// here. A sole voter keeps none of these. Others keep some for replicas that are
// close behind, of which each may lead next; a leader keeps what the slowest needs,
// up to a bound: beyond it that replica gets a snapshot. So a node that is down for
// an hour fills no disks.
func (g *Group) truncate(b *pebble.Batch) error {
	at := g.log.TruncateAt(g.durableApplied, 0, 0)
	if !g.soleVoter {
		at = g.cut.forOthers(g.log, g.durableApplied, g.state == raft.StateLeader, func() (uint64, bool) { return slowest(g.rn, g.replica) })
	}
	if !g.cut.worth(g.log, at) {
		return nil
	}
	return g.log.Truncate(b, at)
}

// slowest returns the highest index that every replica but the leader, self, has, as far
// as it knows, or will have from a snapshot; and whether one is under way.
func slowest(rn *raft.RawNode, self uint64) (index uint64, underWay bool) {
	index = math.MaxUint64
	rn.WithProgress(func(id uint64, _ raft.ProgressType, pr tracker.Progress) {
		if id == self {
			return
		}
		has := pr.Match
		if pr.State == tracker.StateSnapshot {
			has, underWay = max(has, pr.PendingSnapshot), true
		}
		index = min(index, has)
	})
	return index, underWay
}

// leaderTicked looks at what a leader of several must not let last: its own disk that
// does not answer, and memory for followers that nobody asks for.
func (g *Group) leaderTicked() {
	if g.idleTicks++; g.idleTicks == g.election.ticks {
		g.log.DropAppliedTail()
	}
	if g.unsynced == 0 && !g.heldBack {
		g.stalledTicks = 0
		return
	}
	// A leader needs no answer of its own disk to commit, but applies only what the
	// disk has: with a disk that stalls it would answer nobody, while its heartbeats
	// keep others from leading.
	if g.stalledTicks++; g.stalledTicks < g.election.ticks {
		return
	}
	if to, _, _ := g.Heir(0); to != 0 {
		g.stalledTicks, g.dirty = 0, true
		g.rn.TransferLeader(to)
	}
}
