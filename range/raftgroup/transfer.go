package raftgroup

import (
	"cmp"
	"slices"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/tracker"
)

// nearEntries is how far behind a voter may be that counts as near: entries that are
// under way to it.
const nearEntries = 256

// Heir returns the voter that could take over from this leader: the one with the id to, or,
// for 0, the one that has most of the log, among the preferred if one of those keeps up. It is 0 if there is none now: who was not heard
// since the last CheckQuorum does not count, so one that lives may do so a tick later; nor
// does one whose node is gone.
// near: it gets what the leader appends as it comes. caughtUp: it has the whole log, so an
// election can begin at once.
func (g *Group) Heir(to uint64) (heir uint64, near, caughtUp bool) {
	if g.failed != nil || g.state != raft.StateLeader {
		return 0, false, false
	}
	last, _ := g.log.LastIndex()
	onlyPreferred := to == 0 && g.awaitsPreferredHeir(last)
	var match uint64
	g.rn.WithProgress(func(id uint64, typ raft.ProgressType, p tracker.Progress) {
		if id == g.replica || typ != raft.ProgressTypePeer || !p.RecentActive || slices.Contains(g.gone, id) || to != 0 && id != to ||
			heir != 0 && p.Match <= match || onlyPreferred && !g.prefers(id) {
			return
		}
		heir, match = id, p.Match
		near, caughtUp = isNear(&p, last), p.Match >= last
	})
	return heir, near, caughtUp
}

// isNear reports whether a replica gets what the leader appends as it comes.
func isNear(p *tracker.Progress, last uint64) bool {
	return p.State == tracker.StateReplicate && p.Match+nearEntries >= last
}

// Keep is nobody to transfer leadership to.
const Keep = raft.None

// TransferLeader asks to hand leadership to another voter, at once if it has the whole
// log. Proposals are refused until that is done or given up: after an election timeout,
// or with Keep. The other may have been asked to campaign by then, and win.
func (g *Group) TransferLeader(to uint64) error {
	// A transfer to this replica ends any other.
	return g.giveAsLeader(func() error { g.rn.TransferLeader(cmp.Or(to, g.replica)); return nil })
}

// Yielding reports whether raft drops proposals because this leader has stalled and is handing over, or has just done so.
func (g *Group) Yielding() bool {
	if g.offered { // BasicStatus allocates. Unlike IsLeader, it shows the messages of this round.
		st := g.rn.BasicStatus()
		g.offered = st.LeadTransferee != raft.None || st.RaftState != raft.StateLeader
	}
	return g.offered
}
