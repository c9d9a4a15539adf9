package simulation

import (
	"slices"
	"time"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

const (
	// lullLasts is enough for a heavy load to end (R1), and for servers to ask for partial cuts again (R6).
	lullLasts = 3*electionTimeout + 3*tickInterval
	// drawnDrills is how many follow those that need a lull.
	drawnDrills = 8
	// drillHeavyRate is so high that the harness's periodic requests do not prolong a heavy load.
	drillHeavyRate = 800
	// drillWithin bounds each wait of a drill.
	drillWithin = time.Minute
)

// drillRunner takes a large cluster through the states that its own rules exist for, one at a time.
// Random faults and busy clients seldom let these last: they end sessions, and widen every scope.
type drillRunner struct {
	w     *world
	ended bool
}

// running reports whether the drills have yet to end. r may be nil.
func (r *drillRunner) running() bool { return r != nil && !r.ended }

// keepsWatchersFrom reports whether a server's scope is to stay narrow. r may be nil.
func (r *drillRunner) keepsWatchersFrom(n *simNode) bool {
	return r.running() && slices.Contains(r.outsiders(), n)
}

// outsiders returns the founders that begin outside the meta group.
func (r *drillRunner) outsiders() []*simNode {
	return r.w.nodes[placementpb.MaxMetaVoters:r.w.opt.Nodes]
}

// play runs the drills. r may be nil.
func (r *drillRunner) play() error {
	if r == nil {
		return nil
	}
	w := r.w
	noTransfers := w.opt.NoTransfers
	defer func() { r.ended, w.opt.NoTransfers = true, noTransfers }()
	w.opt.NoTransfers = true // A new sequencer would end all sessions and scopes.
	plan := []func() error{r.awaitScattering}
	for _, begin := range []func(*simNode){(*simNode).straggle, (*simNode).straggleRemotely} {
		plan = append(plan, r.loadAndLull) // A straggler's reads end its node's partial cuts.
		for _, n := range r.outsiders() {
			plan = append(plan, func() error { return r.straggle(n, begin) })
		}
	}
	kinds := []func() error{r.straggleAnywhere, r.straggleAnywhere, r.interruptCommit, r.interruptCommit, r.interruptCommit, r.deposeUnderLoad}
	for range drawnDrills {
		plan = append(plan, kinds[w.rng.IntN(len(kinds))])
	}
	return w.withoutOtherFaults(func() error {
		for _, drill := range plan {
			if err := w.stepUntil("an election", drillWithin, func() bool { return w.sequencer() != nil }); err != nil {
				return err
			}
			if err := drill(); err != nil {
				return err
			}
		}
		return nil
	})
}

// awaitScattering lets the clients rest until the replicas have moved. It then merges the SSTables that the
// moves have left, which would slow every read.
func (r *drillRunner) awaitScattering() error {
	w := r.w
	w.restsUntil = w.time.now + drillWithin
	err := w.stepUntil("the scattering of replicas", drillWithin, func() bool { return w.mover.scattered })
	w.restsUntil = 0
	for _, n := range w.nodes {
		if err == nil && n.up() {
			err = n.compactAll()
		}
	}
	return err
}

// load sends two ticks' worth of drillHeavyRate at once. Lists of leases need confirmation, and are not batched.
func (r *drillRunner) load() {
	for range 2 * drillHeavyRate * tickInterval / time.Second {
		if n := r.w.pick(); n != nil && n.up() {
			n.core.Client.ListLeases(func(*placementpb.LeaseListed, error) {})
		}
	}
}

// loadAndLull audits the quorums before, during and after a heavy load, within one session.
func (r *drillRunner) loadAndLull() error {
	w := r.w
	r.load()
	if err := w.auditQuorums(); err != nil {
		return err
	}
	w.restsUntil = w.time.now + lullLasts
	if err := w.stepFor(lullLasts); err != nil {
		return err
	}
	return w.auditQuorums()
}

func (r *drillRunner) straggleAnywhere() error { return r.straggle(r.w.pick(), (*simNode).straggle) }

// straggle gives a node a straggler. n may be nil.
func (r *drillRunner) straggle(n *simNode, begin func(*simNode)) error {
	if n != nil && n.up() {
		begin(n)
	}
	return r.w.stepUntil("a straggler", drillWithin, func() bool { return r.w.straggler == nil })
}

// deposeUnderLoad deposes a leader. A heavy load begins just before or after that.
func (r *drillRunner) deposeUnderLoad() error {
	w := r.w
	if n := w.pick(); n != nil && n.up() {
		w.depose(n)
	}
	if err := w.stepFor(w.upTo(2 * deposalWarmUp)); err != nil {
		return err
	}
	r.load()
	if err := w.auditQuorums(); err != nil {
		return err
	}
	return w.stepUntil("a deposal", drillWithin, func() bool { return w.deposal == nil })
}

// interruptCommit has the clients transact, and interrupts the first commit with a deposit. A world with one
// range, or below cluster version 6, has none.
func (r *drillRunner) interruptCommit() error {
	w := r.w
	defer func() { w.interruptsCommit = false }()
	w.interruptsCommit = true
	w.clients[0].burst()
	return w.stepFor(3 * tickInterval)
}
