package sequencer

import (
	"github.com/hawser-kv/hawser/placement/control"
	"github.com/hawser-kv/hawser/placement/meta"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// registrations opens ranges for their leaders (R3), and keeps track of which ranges are active (R10).
type registrations struct {
	proposals *proposals
	speech    *speech
	changes   *changes
	directory *directory
	sessions  *sessions

	sequencer  interface{ Serving() bool }
	controlled interface {
		Put(control.Range)
		Ready(id uint64)
		Busy(id uint64) bool
	}
	fast   interface{ unmark(*ledger) }
	splits interface {
		waitFor(*ledger) bool
		opened(*ledger)
	}

	// wakeTicks is Config.WakeTicks.
	wakeTicks int

	wakes wakes
	// opening are ranges with a registration, or a split, that waits for an entry to be applied.
	opening []*ledger
}

// load fills the directory from the meta state. No range is open.
func (g *registrations) load(st *meta.State) {
	g.directory.nextID = st.NextRangeID
	for _, r := range st.Ranges() {
		x := newLedger(r.Desc)
		x.committed, x.ends = r.Desc, r.Ends
		x.active, x.intent, x.startPinned = r.Active, r.Intent, r.StartPinned
		// R2, section 3: an active range may have been granted anything up to
		// the old bound.
		x.last = r.Mark
		if r.Active {
			x.last = st.Bound
			g.wakes[x.id] = 0
		}
		for _, d := range r.Decided {
			x.decided = append(x.decided, decided{entry: d})
		}
		g.directory.insert(x)
		g.controlled.Put(x.forControl())
		g.changes.touch(x)
	}
}

// Leader implements control.Ranges.
func (g *registrations) Leader(id uint64) uint64 {
	if x := g.directory.get(id); x.open {
		return x.reg.node
	}
	return 0
}

// register opens the range for its leader (R3): at once, or when nothing
// proposed for it is undecided any more and it is active.
func (g *registrations) register(n *node, r *placementpb.Register) {
	x := g.directory.get(r.RangeId)
	switch reg := (registration{n.id, n.session, r.Term}); {
	case x == nil:
		g.speech.registered(nil, n, n.session, &placementpb.Registered{RangeId: r.RangeId, Term: r.Term, Refused: true, Reason: "unknown range"})
	case r.Epoch > x.desc.Epoch:
		g.refuse(x, reg, "unknown epoch")
	case reg.below(x.reg) || x.asking != nil && reg.below(*x.asking):
		g.refuse(x, reg, newerLeader)
	case r.OnlyActive && !x.active && x.asking == nil && !g.splits.waitFor(x):
		// Nobody wants to write, and the word that the range sleeps may have been lost. It
		// waits in the outbox for a deactivation under way.
		g.speech.registered(x, n, n.session, &placementpb.Registered{
			RangeId: x.id, Term: r.Term, R0: x.last, Epoch: x.desc.Epoch, Inactive: true})
	default:
		if x.asking != nil && *x.asking != reg {
			g.refuse(x, *x.asking, newerLeader)
		}
		x.asking = &reg
		g.maybeOpen(x)
	}
}

// maybeOpen takes the step of R3 b for a registration that waits, if it can. A
// sleeping range is made active first, also for a split that waits for it.
func (g *registrations) maybeOpen(x *ledger) {
	if x.asking == nil && !g.splits.waitFor(x) || !g.sequencer.Serving() {
		return
	}
	g.Activate(x.id)
	if !g.speech.settled(x.outbox.barrier) {
		if !x.opening {
			x.opening = true
			g.opening = append(g.opening, x)
		}
		return
	}
	if x.asking == nil {
		return
	}
	reg := *x.asking
	x.asking = nil
	n := g.sessions.get(reg.node)
	if reg.below(x.reg) || n.session != reg.session {
		g.refuse(x, reg, newerLeader)
		return
	}
	// From here every other registration is closed.
	x.reg, x.open = reg, true
	delete(g.wakes, x.id)

	answer := &placementpb.Registered{RangeId: x.id, Term: reg.term, R0: x.last, Epoch: x.desc.Epoch}
	for _, d := range x.decided {
		if !d.reporting {
			answer.Decided = append(answer.Decided, d.entry)
		}
	}
	g.speech.registered(x, n, reg.session, answer)

	g.splits.opened(x)
	g.controlled.Ready(x.id)
}

// applied continues the registrations that may have waited for an entry.
func (g *registrations) applied() {
	opening := g.opening
	g.opening = nil
	for _, x := range opening {
		x.opening = false
		g.maybeOpen(x)
	}
}

// sessionOver closes the ranges of a node whose session is over. They stay active until they register again.
func (g *registrations) sessionOver(n *node) {
	g.directory.all(func(x *ledger) {
		if x.open && x.reg.node == n.id {
			x.open = false
			g.wakes[x.id] = 0
		}
	})
}

// founding notes a range that is active from its beginning: the successor of a recovery.
func (g *registrations) founding(x *ledger) {
	x.active = true
	g.wakes[x.id] = 0
}

// mergedAway closes a range for good, because its left neighbour or its successor has taken over its keys.
func (g *registrations) mergedAway(x *ledger) {
	x.active, x.open = false, false
	x.asking = nil
	delete(g.wakes, x.id)
}

// tick wakes the active ranges again that nobody leads.
func (g *registrations) tick() {
	for _, id := range g.wakes.tick(g.wakeTicks) {
		g.wakeAll(g.directory.get(id))
	}
}

// wakeAll asks the nodes of all replicas that have a session to load the range.
// Nodes without one are told when their session begins.
func (g *registrations) wakeAll(x *ledger) {
	for _, r := range x.committed.GetReplicas() {
		if n := g.sessions.get(r.NodeId); n != nil && n.began {
			g.speech.wake(n, x)
		}
	}
}

// refuse refuses a registration of the range. The reason is for people.
func (g *registrations) refuse(x *ledger, reg registration, reason string) {
	g.speech.registered(x, g.sessions.get(reg.node), reg.session, &placementpb.Registered{
		RangeId: x.id, Term: reg.term, Refused: true, Reason: reason, Epoch: x.desc.Epoch})
}

// newerLeader is why a registration is refused, for people.
const newerLeader = "a newer leader is known"

// activate proposes to mark the range active; activations of one Ready share
// an entry.
func (g *registrations) activate(x *ledger) {
	x.active = true
	g.wakes[x.id] = 0
	if g.proposals.openCommand().GetActivate() == nil {
		g.proposals.propose(&placementpb.MetaCommand_Activate{Activate: &placementpb.Activate{}})
	}
	p := g.proposals.open()
	a := p.command.GetActivate()
	a.RangeIds, p.then = append(a.RangeIds, x.id), append(p.then, func() { g.wakeAll(x) })
	x.outbox.barrier, x.activation = g.proposals.newest, g.proposals.newest
}

// Activate implements control.Ranges.
func (g *registrations) Activate(id uint64) {
	if x := g.directory.get(id); !x.active && g.speech.settled(x.outbox.barrier) {
		g.activate(x)
	}
}

// report notes that a decided entry is committed in the range's log (R7).
func (g *registrations) report(r *placementpb.Report) {
	x := g.directory.get(r.RangeId)
	if x == nil {
		return
	}
	if r.FollowersBehind {
		g.fast.unmark(x)
	}
	for i := range x.decided {
		d := &x.decided[i]
		if d.entry.MetaIndex != r.MetaIndex || d.entry.MetaIndex == 0 || d.reporting {
			continue
		}
		d.reporting = true
		if d.entry.GetMerge() != nil {
			g.controlled.Put(x.forControl())
		}
		// Nothing that S says of the range rests on the report, so its outbox
		// does not wait for it.
		g.proposals.report(x, r.MetaIndex)
		if d.entry.GetTxn().GetOwner() == nil {
			g.proposals.flushReports()
		}
		return
	}
}

// deactivate puts a range to sleep (R10).
func (g *registrations) deactivate(n *node, d *placementpb.Deactivate) {
	x := g.directory.get(d.RangeId)
	if x == nil || !x.openFor(n, n.session, d.Term) || x.last != d.Resolved ||
		x.backlog() > 0 || !g.speech.settled(x.outbox.barrier) || x.asking != nil || g.splits.waitFor(x) || g.controlled.Busy(x.id) ||
		x.merge != nil && x.merge.left == x {
		g.speech.deactivated(x, n, d, true)
		return
	}
	x.active, x.open = false, false
	x.outbox.barrier = g.proposals.propose(&placementpb.MetaCommand_Deactivate{Deactivate: &placementpb.DeactivateRange{RangeId: x.id, Mark: x.last}})
	g.speech.deactivated(x, n, d, false)
}
