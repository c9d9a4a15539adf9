package simulation

import (
	"slices"
	"time"
)

// The longest pause of a node, stall of a disk, partition, silence of a stream and absence of a node.
const (
	maxPause     = 4 * time.Second
	maxSlow      = 2 * time.Second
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
		{fullDisks, 1, (*simNode).toggleFullDisk},
		{slowDisks, 2, (*simNode).stallDisk},
		{readErrors, 0, (*simNode).failRead},
		{wipes, 0, func(n *simNode) error { return n.w.wipe(n) }},
		{partitions, 3, (*simNode).partition},
		{brokenStreams, 1, (*simNode).breakStream},
		{silentStreams, 0, (*simNode).silenceStreams},
		{deposals, 0, func(n *simNode) error { n.w.depose(n); return nil }},
		{stragglers, 0, func(n *simNode) error { n.straggle(); return nil }},
	}
}

// fault lets something go wrong with a node, at the world's rate and by its weights.
func (w *world) fault(n *simNode) error {
	if w.rng.IntN(max(1, w.opt.Rare)) > 0 {
		return nil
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

// withoutOtherFaults lets the world recover, and runs a phase during which no fault is drawn.
func (w *world) withoutOtherFaults(phase func() error) error {
	weights := w.opt.FaultWeights
	defer func() { w.opt.FaultWeights = weights }()
	w.opt.FaultWeights = map[Feature]int{}
	w.healed()
	until := w.time.now + maxDown
	if err := w.stepUntil("a calm", time.Minute, func() bool { return w.time.now >= until || w.whole() }); err != nil {
		return err
	}
	return phase()
}

// crashing reports whether the steps of jobs may crash their nodes now.
func (w *world) crashing() bool {
	return w.opt.Faults && (w.opt.FaultWeights == nil || w.opt.FaultWeights[crashes] > 0)
}

// crashSoon crashes the node now, before one of its next commits, or by a failing disk.
func (n *simNode) crashSoon() error {
	switch n.w.rng.IntN(4) {
	case 0:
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
	return n.crashFor(w.upTo(maxAbsence), breakNoticed)
}

func (n *simNode) pause() error {
	n.w.stats.Pauses++
	n.pausedUntil = n.w.time.now + n.w.upTo(maxPause)
	return nil
}

func (n *simNode) toggleFullDisk() error {
	if n.full = !n.full; n.full {
		n.w.stats.FullDisks++
	}
	return nil
}

func (n *simNode) stallDisk() error {
	n.w.stats.SlowDisks++
	n.slowUntil = n.w.time.now + n.w.upTo(maxSlow)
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

func (w *world) healLater() { w.time.after(w.upTo(maxPartition), w.net.heal) }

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
			w.stream(n.index, other.index).silence(w.upTo(maxSilence), w.rng.IntN(2) == 0)
		}
	}
	return nil
}
