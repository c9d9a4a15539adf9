package sequencer

import "github.com/hawser-kv/hawser/proto/placementpb"

// wholeCutTimeouts is the most election timeouts between two whole cuts of a node.
const wholeCutTimeouts = 10

// cutScope limits a node's cuts to the ranges that it stores or has subscribed to (R6). Such a cut
// is *partial*. The scope changes only with a whole cut, and so does anything but R and m.
type cutScope struct {
	// asked is the node's last request, and ranges has its ids. unechoed: no cut has repeated it yet.
	asked    *placementpb.CutScope
	ranges   map[uint64]struct{}
	unechoed bool
	// partial says that the node may get partial cuts now.
	partial bool
	// whole is the number of the newest change that its newest whole cut had, and age the ticks since.
	whole uint64
	age   int
	// wholeDue asks for a whole cut even if nothing has changed, and owed for a cut with the newest R.
	wholeDue, owed bool
	// examined is the number of the newest change that was compared with the scope.
	examined uint64
	// filter has ranges, too. Every change is compared with every scope, and few match.
	filter rangeFilter
	// told is kept only in the invariants build.
	told toldMarks
}

// rangeFilter is a set of range ids with false positives.
type rangeFilter [128]uint64

func (f *rangeFilter) add(id uint64)          { f[id/64%uint64(len(f))] |= 1 << (id % 64) }
func (f *rangeFilter) mayHave(id uint64) bool { return f[id/64%uint64(len(f))]&(1<<(id%64)) != 0 }

// includes reports whether partial cuts name a range.
func (n *node) includes(x *ledger) bool {
	_, subscribed := n.scope.ranges[x.id]
	return subscribed || x.committed.ReplicaOn(n.id) != nil
}

// mayNeedCut reports whether the next Cut has to look at the node.
func (n *node) mayNeedCut(c *changes) bool {
	sc := &n.scope
	return sc.wholeDue || n.cut < c.newest && !n.deferred(c.urgent) && (!sc.partial || sc.owed || sc.examined < c.newest)
}

// nextCut returns a cut with the changes of ranges that are new to the node, or nil if none is worth
// sending.
func (n *node) nextCut(recent *recentChanges) *placementpb.Cut {
	sc, c := &n.scope, recent.changes
	if !sc.partial || sc.wholeDue || n.cut < c.urgent {
		cut := &placementpb.Cut{}
		recent.fill(cut, sc.whole)
		if sc.unechoed {
			cut.Scope = sc.asked
		}
		sc.whole, sc.examined, sc.age = c.newest, c.newest, 0
		sc.unechoed, sc.wholeDue, sc.owed = false, false, false
		return cut
	}
	var marks []*placementpb.Mark
	changed, bit := recent.since(sc.examined), nodeBit(n.id)
	for i := range changed {
		if e := &changed[i]; (e.holders&bit != 0 || sc.filter.mayHave(e.rangeID)) && n.includes(e.ledger) {
			marks = append(marks, recent.mark(e))
		}
	}
	send := sc.owed || len(marks) > 0
	sc.examined, sc.owed = c.newest, false
	if !send {
		return nil
	}
	cut := &placementpb.Cut{Marks: marks}
	cut.Partial = true
	return cut
}

// scopeCuts takes a node's subscription. The next cut is whole, and repeats it.
func (s *Sequencer) scopeCuts(n *node, asked *placementpb.CutScope) {
	sc := &n.scope
	sc.asked, sc.unechoed, sc.ranges = asked, true, make(map[uint64]struct{}, len(asked.Ranges))
	sc.filter = rangeFilter{}
	for _, id := range asked.Ranges {
		sc.filter.add(id)
		sc.ranges[id] = struct{}{}
	}
	sc.partial = s.takesPartialCuts(n)
	s.changes.oweWhole(n)
}

// takesPartialCuts is false in the meta group, whose members store every cut for a recovery. It is
// also false on a follower, where forwarded writes wait for R.
func (s *Sequencer) takesPartialCuts(n *node) bool {
	return n.scope.asked.GetPartial() && s.control.OutsideMeta(n.id) && !s.following.readOnly()
}

// tickScope brings a node R on every tick, and a whole cut when the last is old or writes have paused.
func (s *Sequencer) tickScope(n *node) {
	sc, timeout := &n.scope, s.cfg.ElectionTicks
	if sc.asked == nil || !n.began {
		return
	}
	wasPartial := sc.partial
	sc.partial = s.takesPartialCuts(n)
	if !wasPartial || sc.whole == s.changes.newest {
		return
	}
	if sc.age++; !sc.partial || sc.age >= wholeCutTimeouts*timeout || s.changes.quietTicks >= timeout {
		s.changes.oweWhole(n)
	}
	s.changes.oweRevision(n)
}
