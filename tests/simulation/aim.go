package simulation

import (
	"time"

	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

const (
	// aimedCueOdds: a world aims at one of so many kinds of cues.
	aimedCueOdds = 4
	// freshCues is how many occurrences of an aimed cue are each followed by a strike half of the time.
	// Later ones are ever less likely to be, so a rare cue gets about as many strikes as a frequent one.
	freshCues = 4
	// A cue is rare while it has occurred at most once in rareCueAnswers answers. Its strikes may exceed the
	// fault budget by rareOverdraft, because frequent cues use that up, and many rare events follow from a fault.
	rareCueAnswers, rareOverdraft = 20, 4
)

// CueCount says how often a kind of cue occurred in a run, and how often a strike followed.
type CueCount struct{ Seen, Struck int }

// aimer lets faults and operations follow cues at once. A world that does not aim has nil.
type aimer struct {
	w       *world
	targets map[cue]*target
	// last is the server of the newest cue.
	last *simNode
	// due is the strike that waits for the end of the current round or timer, or nil.
	due *strike
}

type target struct {
	CueCount
	aimed bool
}

// strike is the place of a cue.
type strike struct {
	server *simNode
	// rangeID is the range that the cue concerns, or 0 if that is not known.
	rangeID uint64
}

func newAimer(w *world) *aimer { return &aimer{w: w, targets: map[cue]*target{}} }

// active reports whether cues count now. a may be nil.
func (a *aimer) active() bool { return a != nil && a.w.playing && !a.w.preparing }

// reached takes a cue, and may plan a strike. The server is in the middle of its work, so nothing happens yet.
func (a *aimer) reached(n *simNode, c cue, rangeID uint64) {
	w := a.w
	a.last = n
	t := a.targets[c]
	if t == nil {
		t = &target{aimed: w.rng.IntN(aimedCueOdds) == 0}
		a.targets[c] = t
	}
	t.Seen++
	overdraft := 0
	if t.Seen*rareCueAnswers <= w.stats.Answered {
		overdraft = rareOverdraft
	}
	if !t.aimed || a.due != nil || !w.hasEarnedFault(overdraft) || w.rng.IntN(2*max(t.Seen, freshCues)) >= freshCues {
		return
	}
	t.Struck++
	a.due = &strike{n, rangeID}
}

// sighted takes a rare state, which the server of the newest cue has most likely caused. a may be nil.
func (a *aimer) sighted(s sighting) {
	if a.active() && a.last != nil {
		a.reached(a.last, cue{source: rareState, name: sightingNames[s]}, 0)
	}
}

// isDue reports whether a strike waits. a may be nil.
func (a *aimer) isDue() bool { return a != nil && a.due != nil }

// crashesBeforeCommit reports whether a strike that is due becomes a crash before the member's next commit.
func (a *aimer) crashesBeforeCommit(n *simNode) bool {
	if !a.isDue() || a.due.server != n || !a.w.crashing() || a.w.rng.IntN(6) > 0 {
		return false
	}
	a.due = nil
	a.w.faultsSpent++
	return true
}

// strikeNow carries out the strike that is due, mostly at once and otherwise within two round trips.
// No server may be in a round. a may be nil.
func (a *aimer) strikeNow() {
	if !a.isDue() {
		return
	}
	w, s := a.w, *a.due
	a.due = nil
	if w.rng.IntN(3) > 0 {
		a.hit(s)
		return
	}
	w.time.after(w.upTo(4*w.opt.Network.MaxDelay+time.Millisecond), func() { a.hit(s) })
}

// hit lets a fault happen, or an operation begin, or both.
func (a *aimer) hit(s strike) {
	w := a.w
	if !a.active() {
		return
	}
	draw := w.rng.IntN(4)
	if draw == 0 || !w.opt.Faults { // A fault counts itself.
		w.faultsSpent++
	}
	if draw < 2 {
		a.provoke(s)
	}
	if victim := a.victim(s.server); draw > 0 && w.opt.Faults && victim != nil && victim.up() {
		w.failedIf(victim.suffer())
	}
}

// victim draws the server of the cue, the sequencer's node or any member. It may return nil.
func (a *aimer) victim(server *simNode) *simNode {
	switch a.w.rng.IntN(5) {
	case 0:
		return a.w.sequencer()
	case 1:
		return a.w.pick()
	}
	return server
}

// provoke begins something that the world's features allow, and that races what a member has just done.
func (a *aimer) provoke(s strike) {
	w, n := a.w, s.server
	if !w.takesWrites() || !n.up() || n.proxy != nil || n.core.Router.Directory() == nil {
		return
	}
	client, d := w.clients[0], a.rangeOf(s)
	choices := append(w.reshapings(n, d), client.burst, client.compactAll, client.deleteSpan, w.rest,
		func() { n.spotRead(w.keyIn(d)) }, func() { a.outrun(w.keyIn(d)) })
	choices.offer(w.opt.Leases, client.lease)
	choices.offer(w.clustered() && !w.opt.NoTransfers, w.moveSequencer)
	choices.offer(w.opt.HeavyRate > 0, w.loadSequencer)
	choices.offer(w.rehearsals != nil, w.rehearsals.fromRandomNodes)
	choices.offer(w.stats.Answered > w.opt.Answers/2 && w.opt.FaultPace > 0, func() { w.cutShort = true })
	choices[w.rng.IntN(len(choices))]()
}

// operations are those that a world may begin.
type operations []func()

func (o *operations) offer(allowed bool, begin func()) {
	if allowed {
		*o = append(*o, begin)
	}
}

// reshapings returns the allowed operations that change the span, the replicas or the leader of a range that a member knows.
func (w *world) reshapings(n *simNode, d *rangepb.RangeDescriptor) (choices operations) {
	choices.offer(w.opt.Splits > 0, func() { w.clients[0].splitAt(func() []byte { return w.keyIn(d) }) })
	choices.offer(w.opt.Merges, func() { w.merger.askAround(n, d) })
	choices.offer(w.clustered() && !w.opt.NoTransfers, func() { w.gatherLeader(d.RangeId, w.pick()) })
	choices.offer(w.mover.takesRequests(), func() { w.mover.moveOff(n, d) })
	return choices
}

// outrun writes keys beside one, deletes them and compacts, so that whatever has just begun finds its history gone.
func (a *aimer) outrun(key []byte) {
	w, c := a.w, a.w.addClient()
	steps := []func(){
		func() { c.fillBeside(key) },
		func() { c.deleteBeside(key) },
		c.burst, c.compactAll, c.compactAll,
	}
	var next func()
	next = func() {
		if !a.active() || !w.takesWrites() || len(steps) == 0 {
			return
		}
		if c.op == nil {
			steps[0]()
			steps = steps[1:]
		}
		w.time.after(tickInterval/2, next)
	}
	w.time.after(0, next)
}

// copying takes a snapshot that a member begins to send. Half of these are outrun. a may be nil.
func (a *aimer) copying(n *simNode, rangeID uint64) {
	if !a.active() || !a.w.hasEarnedFault(rareOverdraft) || a.w.rng.IntN(2) == 0 {
		return
	}
	if d := n.core.Ranges.Readers.Known(rangeID); d != nil {
		a.w.faultsSpent++
		a.outrun(a.w.keyIn(d))
	}
}

// keyIn draws one of the clients' keys in a range, or any if it has none.
func (w *world) keyIn(d *rangepb.RangeDescriptor) []byte { return w.keyWith(d.Span().Contains) }

// keyWith draws one of the clients' keys that has a property, or any if none has.
func (w *world) keyWith(property func(key []byte) bool) (key []byte) {
	for _, i := range w.rng.Perm(w.keys()) {
		if key = keyAt(i); property(key) {
			break
		}
	}
	return key
}

// rangeOf returns the range of a strike, or else that of a key which the clients have just used.
func (a *aimer) rangeOf(s strike) *rangepb.RangeDescriptor {
	directory := s.server.core.Router.Directory()
	if d := directory.ByID(s.rangeID); d != nil {
		return d
	}
	return directory.Lookup(keyAt(a.w.keyChooser.recent()))
}

// loadSequencer sends two ticks' worth of the heavy rate at once, so that the sequencer confirms by
// rounds (R1). Lists of leases need confirmation, and are not batched.
func (w *world) loadSequencer() {
	for range 2 * time.Duration(w.opt.HeavyRate) * tickInterval / time.Second {
		if n := w.pick(); n != nil && n.up() {
			n.core.Client.ListLeases(func(*placementpb.LeaseListed, error) {})
		}
	}
}

// counts returns what has become of each kind of cue, by its name. a may be nil.
func (a *aimer) counts() map[string]CueCount {
	counts := map[string]CueCount{}
	if a != nil {
		for c, t := range a.targets {
			counts[c.String()] = t.CueCount
		}
	}
	return counts
}
