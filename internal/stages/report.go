package stages

import "time"

// Report is the time that a forwarded request spent on the node that answers it. Each element is
// a number of microseconds, shifted left over the number of a stage. Durations need no agreement
// between the two clocks.
type Report []uint64

const stageBits = 4

// Report ends the current stage and returns those that a write has passed, in their order, for its sender.
func (r *Stopwatch) Report() Report {
	if r == nil {
		return nil
	}
	r.Leave()
	r.mu.Lock()
	defer r.mu.Unlock()
	report := make(Report, 0, len(Stages))
	for _, s := range [...]Stage{StageQueue, StageRead, StageGrant, StageReplication, StageApply} {
		if r.spent[s] > 0 {
			report = append(report, uint64(r.spent[s].Microseconds())<<stageBits|uint64(s))
		}
	}
	return report
}

// Forwarded begins the wait for another node.
func (r *Stopwatch) Forwarded(node uint64) {
	if r == nil {
		return
	}
	now := r.clock()
	r.mu.Lock()
	defer r.mu.Unlock()
	r.enter(StageForward, now)
	r.node = node
}

// Answered ends the wait for another node, and moves the time that it reports from StageForward to the
// stages that it names. Unknown stages, and time beyond the wait, are ignored.
func (r *Stopwatch) Answered(report Report) {
	if r == nil {
		return
	}
	now := r.clock()
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.open != StageForward {
		return // the request has gone on without the answer
	}
	start := r.since
	r.enter(none, now)
	var remote [count]Interval
	n, left := 0, r.since-start
	for _, v := range report[:min(len(report), len(remote))] {
		if s := Stage(v & (1<<stageBits - 1)); s != none && s < StageForward {
			d := time.Duration(min(v>>stageBits, uint64(left.Microseconds()))) * time.Microsecond
			remote[n] = Interval{Stage: s, End: d, Node: r.node}
			n, left = n+1, left-d
		}
	}
	// The way there is taken to be as long as the way back.
	at := start + left/2
	for _, in := range remote[:n] {
		r.spent[StageForward] -= in.End
		in.Start, in.End = at, at+in.End
		r.count(in)
		at = in.End
	}
}
