package raftgroup

import (
	"math"
	"slices"

	"github.com/cockroachdb/pebble/v2"
	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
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
	// limit is Config.LogLimit, and peakLimit the most above lastingLimit that it has returned since a replica fell behind.
	limit     func() uint64
	peakLimit uint64
	// leaderFirst is the first index of the leader's log in leaderTerm, or 0 if it has not said.
	leaderFirst, leaderTerm uint64
	// due asks for the truncation of a long log even if nothing is applied.
	due bool
	// restored are the followers that got a snapshot, and have not replayed the log behind it.
	restored []uint64
	// announced is the first index in the messages sent last, which share it.
	announced *uint64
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

// lastingLimit lies above the limit of a range that the planner has cut into a piece. Snapshots of both halves of
// such a piece take less time than the replay of its log.
const lastingLimit = 192 << 20

// limitForLaggard returns the limit of a log that a replica still needs. The split of a large range does not lower it:
// that replica has the range as it was, and without the log it would need snapshots of both halves.
func (c *cutter) limitForLaggard() uint64 {
	limit := c.limit()
	if limit == 0 || limit == math.MaxUint64 {
		return limit
	}
	if limit > lastingLimit {
		c.peakLimit = max(c.peakLimit, limit)
	}
	return max(c.peakLimit, limit)
}

// allows reports whether a log of this size may be retained for other replicas.
func (c *cutter) allows(bytes uint64, snapshotUnderWay bool) bool {
	limit := c.limitForLaggard()
	if !c.budget.RowsFree() {
		return false
	}
	if bytes <= c.maxLog || snapshotUnderWay && bytes <= c.maxLog*snapshotFactor {
		return true
	}
	// If the log outgrew a slow snapshot, it would outgrow the next one too.
	return bytes <= limit || snapshotUnderWay && limit > 0
}

// isLong reports whether a log exceeds what every replica may retain.
func (c *cutter) isLong(log *raftlog.Log) bool { return log.Bytes() > c.keepBytes+2*c.minBytes }

// truncate removes entries that are durably applied here, when that is worth a row. It retains what
// the slowest replica needs. If that is unknown or beyond the limits, it retains only a few.
func (g *Group) truncate(b *pebble.Batch) error {
	g.cut.due = false
	at := g.log.TruncateAt(g.durableApplied, 0, 0)
	if !g.soleVoter && g.cut.worth(g.log, at) {
		few := g.log.TruncateAt(g.durableApplied, g.cut.keepEntries, g.cut.keepBytes)
		needed, underWay := g.slowest(few)
		if needed == math.MaxUint64 || needed < few && !g.cut.allows(g.log.Bytes(), underWay) {
			needed = few
		}
		if needed >= few {
			g.cut.peakLimit = 0
		}
		at = min(at, needed)
	}
	if !g.cut.worth(g.log, at) {
		return nil
	}
	return g.log.Truncate(b, at)
}

// slowest returns the highest index that no other replica needs from the log, and whether a
// snapshot is under way. That lasts until its receiver has replayed the log up to caughtUp. A
// follower may lead next, so it retains what its leader does.
func (g *Group) slowest(caughtUp uint64) (index uint64, underWay bool) {
	index = math.MaxUint64
	first, _ := g.log.FirstIndex()
	if g.state != raft.StateLeader {
		if g.cut.leaderFirst > 0 {
			index = g.cut.leaderFirst - 1
		}
		return index, false
	}
	before := g.cut.restored
	g.cut.restored = nil
	g.rn.WithProgress(func(id uint64, _ raft.ProgressType, pr tracker.Progress) {
		switch {
		case id == g.replica:
		case pr.State == tracker.StateSnapshot:
			index = min(index, max(pr.Match, pr.PendingSnapshot))
			g.cut.restored = append(g.cut.restored, id)
		case pr.Next >= first: // otherwise the log cannot help it any more
			index = min(index, pr.Match)
			if pr.Match < caughtUp && slices.Contains(before, id) && g.Sleep.Hears(id) {
				g.cut.restored = append(g.cut.restored, id)
			}
		}
	})
	return index, len(g.cut.restored) > 0
}

func carriesFirstIndex(m *raftpb.Message) bool {
	return m.GetType() == raftpb.MsgApp || m.GetType() == raftpb.MsgHeartbeat
}

// announceFirstIndex puts the log's first index in the Vote field of appends and heartbeats. raft
// does not use the field there.
func (g *Group) announceFirstIndex(msgs []*raftpb.Message) {
	for _, m := range msgs {
		if !carriesFirstIndex(m) {
			continue
		}
		if first, _ := g.log.FirstIndex(); g.cut.announced == nil || *g.cut.announced != first {
			g.cut.announced = new(first)
		}
		g.cut.leaderFirst = *g.cut.announced // it still holds after this replica steps down
		m.Vote = g.cut.announced
	}
}

// hearFirstIndex takes a message of the current leader.
func (c *cutter) hearFirstIndex(m *raftpb.Message) {
	if m.GetTerm() != c.leaderTerm {
		c.leaderFirst, c.leaderTerm = 0, m.GetTerm()
	}
	if carriesFirstIndex(m) {
		c.leaderFirst, c.due = max(c.leaderFirst, m.GetVote()), true
	}
}

// leaderTicked looks at what a leader of several must not let last: its own disk that
// does not answer, and memory for followers that nobody asks for.
func (g *Group) leaderTicked() {
	g.cut.due = true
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
	if g.stalledTicks++; g.stalledTicks < g.election.ticks || g.slack.excuses(g.stalledTicks, g.election.ticks) {
		return
	}
	if to, _, _ := g.Heir(0); to != 0 {
		g.stalledTicks, g.dirty, g.offered = 0, true, true
		g.rn.TransferLeader(to)
	}
}
