package simulation

import "time"

// clusterStep does one thing in a world of several nodes.
func (w *world) clusterStep() error {
	if len(w.proxies) > 0 && w.rng.IntN(20) == 0 {
		w.proxyStep()
		return nil
	}
	p := w.rng.IntN(1000)
	if p < 500 {
		return w.turn()
	}
	n := w.pick()
	if n == nil || !n.up() {
		return nil
	}
	switch {
	case p < 520:
		if n.syncsNow(1) {
			return n.faulted(n.core.Store.SyncLog())
		}
	case p < 605 && n.starved():
	case p < 570:
		n.core.Watch.Step()
	case p < 585:
		n.core.Watch.ReadHistory()
	case p < 605 && n.leftToTasks():
	case p < 595:
		_, err := n.core.Compactor.Step()
		return n.faulted(err)
	case p < 605:
		return n.faulted(n.materialise())
	case p < 608:
		if w.opt.Compactions {
			return n.compactEngine()
		}
	case p < 611 && (w.preparing || w.opt.FaultPace > 0 && w.rng.IntN(3) > 0):
	case p < 610:
		w.transfer(n)
	case p < 611 && w.following.copying() && w.rng.IntN(6) > 0: // each move restarts the follower task
	case p < 611:
		w.moveSequencer()
	case p < 990 || !w.opt.Faults:
		w.clientStep()
	default:
		return w.fault(n)
	}
	return nil
}

// clientStep has a client act, unless all rest. The phases that last for a given virtual time would
// take tens of thousands of requests in a fast world, so clients slow down once they have had ample answers.
func (w *world) clientStep() {
	if w.restsUntil > w.time.now {
		return
	}
	if w.opt.Answers > 0 && w.stats.Answered > w.opt.Answers+w.filler.requests() {
		w.restsUntil = w.time.now + w.upTo(2*pacedStep)
	}
	if w.opt.Rests && w.rng.IntN(restRate) == 0 {
		w.rest()
	}
	w.clients[w.rng.IntN(w.opt.Clients)].act()
}

// rest has all clients pause: for long enough that ranges often go to sleep, or in a world without rests briefly.
func (w *world) rest() {
	longest := 5 * tickInterval
	if w.opt.Rests {
		longest = time.Duration(2*w.opt.IdleTicks) * tickInterval
	}
	w.restsUntil = max(w.restsUntil, w.time.now+w.upTo(longest))
}

const (
	// restRate: clients rest after one of so many of their steps.
	restRate = 800
	// pacedStep is the mean time between two actions of clients that have had ample answers.
	pacedStep = 15 * time.Millisecond
)

// turn has some nodes work and some disks sync, and lets the next timer fire.
func (w *world) turn() error {
	for _, n := range w.nodes {
		for range w.rng.IntN(maxRounds + 1) {
			if !n.up() {
				break
			}
			worked, err := n.work()
			if err != nil {
				return err
			}
			w.aimer.strikeNow()
			if !worked {
				break
			}
		}
		if n.up() && n.syncsNow(3) {
			if err := n.syncSome(); err != nil {
				return err
			}
		}
	}
	for range 1 + w.rng.IntN(maxTimers*w.timerScale()) {
		w.fire()
		w.aimer.strikeNow()
	}
	return w.checkNow()
}

// maxRounds is how many rounds a node does at most before the next timers, and maxTimers how
// many of these fire then.
const (
	maxRounds = 4
	maxTimers = 3
)

// timerScale is how many times more timers fire in a step of a large world. Its nodes have that many
// more between them, so time passes as in a small one.
func (w *world) timerScale() int { return max(1, w.opt.Nodes/4) }

// work has a worker that has something to do do a round.
func (n *simNode) work() (worked bool, err error) {
	first := n.worker()
	for i := range n.core.Store.Workers() {
		if worked, err = n.runRound((first + i) % n.core.Store.Workers()); worked || err != nil {
			break
		}
	}
	return worked, n.faulted(err)
}

// syncsNow draws whether the disk takes one of so many chances to sync. A stalled disk takes none.
func (n *simNode) syncsNow(odds int) bool {
	w := n.w
	if pause := w.opt.SyncPause; pause > 0 && w.playing && (int(w.time.now/pause)+n.index)%2 == 0 {
		return false
	}
	return n.slowUntil <= w.time.now && w.rng.IntN(odds) == 0
}

// syncSome ends a sync of a worker that waits for one.
func (n *simNode) syncSome() error {
	first := n.worker()
	for i := range n.core.Store.Workers() {
		synced, err := n.core.Store.SyncNext((first + i) % n.core.Store.Workers())
		if err != nil {
			return n.faulted(err)
		}
		if synced {
			break
		}
	}
	return nil
}
