package simulation

import (
	"cmp"
	"slices"
	"time"
)

// The longest pause of a node, stall of a disk, lack of space, partition, silence of a stream and absence of a node.
const (
	maxPause     = 4 * time.Second
	maxSlow      = 2 * time.Second
	maxFull      = 6 * time.Second
	maxPartition = 6 * time.Second
	maxSilence   = 5 * time.Second
	maxAbsence   = 15 * time.Second
)

// fault is one way in which a node, or something around it, fails.
type fault struct {
	feature Feature
	// weight is its share in a world that has drawn no weights.
	weight int
	inject func(*simNode) error
}

func allFaults() []fault {
	return []fault{
		{crashes, 4, (*simNode).crashSoon},
		{blackouts, 1, func(n *simNode) error { return n.w.blackout() }},
		{plannedStops, 1, func(n *simNode) error { n.leave(); return nil }},
		{absences, 0, (*simNode).stayAway},
		{pauses, 2, (*simNode).pause},
		{fullDisks, 1, (*simNode).fillDisk},
		{slowDisks, 2, (*simNode).stallDisk},
		{slowWorkers, 0, (*simNode).stallWorker},
		{starvedTasks, 0, (*simNode).starveTasks},
		{heldFollowers, 0, (*simNode).holdBack},
		{readErrors, 0, (*simNode).failRead},
		{wipes, 0, func(n *simNode) error { return n.w.wipe(n) }},
		{partitions, 3, (*simNode).partition},
		{brokenStreams, 1, (*simNode).breakStream},
		{silentStreams, 0, (*simNode).silenceStreams},
		{deposals, 0, func(n *simNode) error { n.w.depose(n); return nil }},
		{stragglers, 0, (*simNode).straggle},
	}
}

// fault lets something go wrong with a node, at the world's rate and by its weights.
func (w *world) fault(n *simNode) error {
	if w.rng.IntN(max(1, w.opt.Rare)) > 0 || !w.allowsRandomFault() {
		return nil
	}
	return n.suffer()
}

// faultInterval is the time that earns one more fault without any answer.
const faultInterval = 3 * time.Second

// hasEarnedFault reports whether the world has earned another fault, or may borrow it. Faults at a fixed
// rate keep a cluster down for most of a run, and a cluster that does nothing shows nothing.
func (w *world) hasEarnedFault(overdraft int) bool {
	earned := w.stats.Answered/cmp.Or(w.opt.FaultPace, longRunPace) + int(w.time.now/faultInterval)
	return w.faultsSpent < earned+overdraft
}

// allowsRandomFault reports whether a fault may happen that follows no cue.
func (w *world) allowsRandomFault() bool { return w.opt.FaultPace == 0 || w.hasEarnedFault(0) }

// longRunPace takes the place of Options.FaultPace for the aimed faults of a world whose others are not paced.
const longRunPace = 20

// faultTime draws how long a fault lasts. In a world with paced faults, most are much shorter than they could be.
func (w *world) faultTime(longest time.Duration) time.Duration {
	if w.opt.FaultPace > 0 && w.rng.IntN(3) > 0 {
		longest /= 10
	}
	return w.upTo(longest)
}

// suffer lets a fault of the world's kinds happen to a server that is up.
func (n *simNode) suffer() error {
	w := n.w
	w.faultsSpent++
	if n.proxy != nil {
		w.proxyFault(n)
		return nil
	}
	if !w.clustered() {
		return n.crashSoon()
	}
	var urn []fault
	for _, f := range allFaults() {
		if w.opt.FaultWeights != nil {
			f.weight = w.opt.FaultWeights[f.feature]
		}
		urn = append(urn, slices.Repeat([]fault{f}, f.weight)...)
	}
	if len(urn) == 0 {
		return nil
	}
	return urn[w.rng.IntN(len(urn))].inject(n)
}

// crashing reports whether the steps of jobs may crash their nodes now.
func (w *world) crashing() bool {
	return w.opt.Faults && (w.opt.FaultWeights == nil || w.opt.FaultWeights[crashes] > 0)
}

// crashSoon crashes the node now, before one of its next commits, or by a failing disk.
func (n *simNode) crashSoon() error {
	switch n.w.rng.IntN(6) {
	case 0, 2, 3:
		n.w.stats.Crashes++
		return n.crash()
	case 1:
		n.crashAfter = 1
		n.w.stats.DiskFaults++
	default:
		if n.crashAfter == 0 {
			n.crashAfter = 1 + n.w.rng.IntN(20)
		}
	}
	return nil
}

// blackout is a power failure of all nodes.
func (w *world) blackout() error {
	w.stats.Blackouts++
	for _, n := range w.nodes {
		if !n.down {
			if err := n.crash(); err != nil {
				return err
			}
		}
	}
	return nil
}

// stayAway crashes the node for long enough to miss splits and moves, if all others are up.
func (n *simNode) stayAway() error {
	w := n.w
	if slices.ContainsFunc(w.remaining(), func(other *simNode) bool { return other.down }) {
		return nil
	}
	w.stats.Crashes++
	return n.crashFor(w.faultTime(maxAbsence), breakNoticed)
}

// noticedAbsence is how long a member has been away when all mechanisms must have reacted.
const noticedAbsence = (maxSilentTicks + 2) * tickInterval

// beginDegraded may crash a member long before the random phase. A small world would end before an
// absence within that phase had grown old.
func (w *world) beginDegraded() error {
	members := w.remaining()
	if w.opt.FaultWeights[absences] == 0 || w.opt.FaultPace == 0 || len(members) < 3 || w.rng.IntN(2) == 0 {
		return nil
	}
	n := members[w.rng.IntN(len(members))]
	if n.down {
		return nil
	}
	w.stats.Crashes++
	if err := n.crashFor(noticedAbsence+w.upTo(2*time.Second), breakNoticed); err != nil {
		return err
	}
	until := w.time.now + noticedAbsence
	return w.quiesce(func() bool { return w.time.now >= until })
}

func (n *simNode) pause() error {
	n.w.stats.Pauses++
	n.pausedUntil = n.w.time.now + n.w.faultTime(maxPause)
	return nil
}

// fillDisk leaves the node without free space for a while.
func (n *simNode) fillDisk() error {
	n.w.stats.FullDisks++
	n.full = true
	n.w.time.after(n.w.faultTime(maxFull), func() { n.full = false })
	return nil
}

func (n *simNode) stallDisk() error {
	n.w.stats.SlowDisks++
	n.slowUntil = n.w.time.now + n.w.faultTime(maxSlow)
	return nil
}

// partition isolates the node, blocks one of its links in one direction, or blocks links at random.
func (n *simNode) partition() error {
	w, other := n.w, n.otherNode()
	if other == nil {
		return nil
	}
	switch w.rng.IntN(3) {
	case 0:
		for _, other := range w.nodes {
			if other != n {
				w.net.isolate(n.index, other.index)
			}
		}
	case 1:
		w.stats.OneWay++
		w.net.block(n.index, other.index)
	default:
		w.net.tangle(len(w.nodes))
	}
	w.stats.Partitions++
	w.healLater()
	return nil
}

func (w *world) healLater() { w.time.after(w.faultTime(maxPartition), w.net.heal) }

// otherNode draws another member. It returns nil if there is none.
func (n *simNode) otherNode() *simNode {
	nodes := n.w.nodes
	if len(nodes) < 2 {
		return nil
	}
	return nodes[(n.index+1+n.w.rng.IntN(len(nodes)-1))%len(nodes)]
}

func (n *simNode) breakStream() error {
	if other := n.otherNode(); other != nil {
		n.w.stream(n.index, other.index).breakOff()
	}
	return nil
}

// silenceStreams stops some of the node's streams, without telling either end. Raft's messages pass.
func (n *simNode) silenceStreams() error {
	w := n.w
	for _, other := range slices.Concat(w.nodes, w.proxies) {
		if other != n && w.rng.IntN(2) == 0 {
			w.stream(n.index, other.index).silence(w.faultTime(maxSilence), w.rng.IntN(2) == 0)
		}
	}
	return nil
}
