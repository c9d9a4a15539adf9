package simulation

import (
	"fmt"
	"time"
)

// Goal is something rare that a directed run brings about for certain: a crash at one step of a
// job (mergeStep, splitStep, the first moveEvents), the end of a job, or a writeEvent.
type Goal interface {
	fmt.Stringer
	// count returns how often it has happened.
	count(*Stats) int
}

func (s mergeStep) count(stats *Stats) int { return stats.MergeCrashes[s] }

func (s splitStep) count(stats *Stats) int { return stats.SplitCrashes[s] }

func (e moveEvent) String() string { return moveEventNames[e] }

func (e moveEvent) count(stats *Stats) int {
	if e < moveSteps {
		return stats.MoveCrashes[e]
	}
	return stats.Moves[e]
}

func (e writeEvent) count(stats *Stats) int { return stats.Writes[e] }

// plannerJob is a job that the planner begins by itself.
type plannerJob int

const (
	automaticMerge plannerJob = iota
	splitByLoad
)

func (j plannerJob) String() string { return [...]string{"automatic merge", "split by load"}[j] }

func (j plannerJob) count(stats *Stats) int {
	return [...]int{stats.AutomaticMerges, stats.LoadSplits}[j]
}

// pursuit is the first part of a directed run.
type pursuit struct {
	// goal is nil once it is reached, and in a run without one.
	goal Goal
	// from is the first step with a crash, so that there is data to lose. Nodes that pass a step
	// together cause one crash: none comes before quietUntil.
	from       int
	quietUntil time.Duration
}

// goalWithin is the virtual time within which a goal must be reached.
const goalWithin = 2 * time.Minute

// pursue takes steps until the goal is reached or given up. Only the network has faults meanwhile, and no
// leader is moved at random.
func (w *world) pursue() error {
	goal, faults := w.pursuit.goal, w.opt.Faults
	if goal == nil {
		return nil
	}
	w.pursuit.from, w.opt.Faults = 300+w.rng.IntN(500), false
	for goal.count(&w.stats) == 0 && (w.opt.GoalPatience == 0 || w.time.now < w.opt.GoalPatience) {
		if w.time.now > goalWithin {
			return fmt.Errorf("the goal %q is not reached within %v: %s", goal, goalWithin, w.pending())
		}
		if err := w.step(); err != nil {
			return err
		}
		if w.fail != nil {
			return w.fail
		}
	}
	w.pursuit.goal, w.opt.Faults = nil, faults
	return nil
}

// pursuing reports whether the run has a goal that it has not reached yet.
func (w *world) pursuing() bool { return w.pursuit.goal != nil }

// aimsAt reports whether the step that a node has just passed must be followed by a crash.
func (w *world) aimsAt(step Goal) bool {
	p := &w.pursuit
	if p.goal != step || w.stats.Steps < p.from || w.time.now < p.quietUntil {
		return false
	}
	p.quietUntil = w.time.now + time.Nanosecond
	return true
}

// hitsSequencer draws whether a crash at a step hits the sequencer's node.
func (w *world) hitsSequencer(odds int) bool {
	if w.pursuing() {
		return w.opt.AimAtSequencer
	}
	return w.rng.IntN(odds) == 0
}

// crashAtStep crashes the node or the sequencer's once the current round is over, and counts it.
func (n *simNode) crashAtStep(odds int, count *int) {
	w := n.w
	if !n.down && n.peers != nil && n.peers.sequencer >= 0 && w.hitsSequencer(odds) {
		n = w.nodes[n.peers.sequencer]
	}
	w.time.after(0, func() {
		if !n.down && n.core != nil && (w.opt.Faults || w.pursuing()) {
			w.stats.Crashes++
			*count++
			w.failedIf(n.crash())
		}
	})
}
