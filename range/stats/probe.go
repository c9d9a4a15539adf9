package stats

import (
	"bytes"
	"slices"

	"github.com/hawser-kv/hawser/internal/capacity/load"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

const (
	// minSamples make a batch, which chooses or checks a boundary.
	minSamples = 16
	// A boundary must leave one part in minSide of a batch's work on each side.
	minSide = 5
	// maxFailures in a row show that no boundary does.
	maxFailures = 3
	// orderTicks is how long a probe works for an order, and verdictTicks how long its failure is reported.
	orderTicks   = 60
	verdictTicks = 120
	// workUnits is the chooser's weight of a small write.
	workUnits = 16
)

// probe looks for a boundary that divides the load of a range. It chooses one from a batch of
// samples and checks it against later batches, which a sequential tail has moved past.
type probe struct {
	// orderedUntil is the tick until which the planner's order holds, or 0.
	orderedUntil int
	// batch has been gathered for batchTicks. confirming are the samples that chose and first confirmed boundary.
	batch, confirming []load.Sample
	batchTicks        int

	boundary []byte
	// held counts the ticks of the consecutive batches that boundary has divided, and failures the
	// consecutive batches that none has. verdict explains the last of those.
	held, failures int
	verdict        placementpb.Indivisible
}

// tick takes the samples of a tick.
func (p *probe) tick(samples []load.Sample) {
	p.batch = append(p.batch, samples...)
	p.batchTicks++
	if len(p.batch) < minSamples {
		return
	}
	batch, ticks := p.batch, p.batchTicks
	p.batch, p.batchTicks = nil, 0
	if divides(p.boundary, batch) {
		if p.held == 0 {
			p.boundary = chooseBoundary(slices.Concat(p.confirming, batch))
		}
		p.held += ticks
		p.failures = 0
		return
	}
	if p.confirming != nil {
		p.failures++
	}
	p.boundary, p.confirming, p.held = chooseBoundary(batch), batch, 0
	p.verdict = placementpb.Indivisible_INDIVISIBLE_SEQUENTIAL_KEYS
	if hasHotKey(batch) {
		p.verdict = placementpb.Indivisible_INDIVISIBLE_HOT_KEY
	}
}

func workOf(samples []load.Sample) (sum float64) {
	for _, s := range samples {
		sum += s.Work
	}
	return sum
}

func divides(boundary []byte, samples []load.Sample) bool {
	left, all := 0.0, workOf(samples)
	for _, s := range samples {
		if bytes.Compare(s.Key, boundary) < 0 {
			left += s.Work
		}
	}
	return minSide*min(left, all-left) >= all
}

// chooseBoundary sorts the samples and returns a boundary near the middle of their work, or nil.
func chooseBoundary(samples []load.Sample) []byte {
	slices.SortFunc(samples, func(a, b load.Sample) int { return bytes.Compare(a.Key, b.Key) })
	total := int64(workUnits * workOf(samples))
	c := chooser{total: total, window: total * windowPercent / 100}
	for _, s := range samples {
		if !c.add(s.Key, int64(workUnits*s.Work)) {
			break
		}
	}
	return c.best
}

// hasHotKey reports whether one key has half the work of some sorted samples.
func hasHotKey(samples []load.Sample) bool {
	run, all := 0.0, workOf(samples)
	for i, s := range samples {
		if i > 0 && !bytes.Equal(s.Key, samples[i-1].Key) {
			run = 0
		}
		run += s.Work
		if 2*run >= all {
			return true
		}
	}
	return false
}

// advanceProbe runs a tick of a replica's probe, which exists while the planner has ordered a split
// by load, or while the range saturates its worker. The split waits for a move, whose copy it would waste.
func (m *Monitor) advanceProbe(r *replica, saturates bool) {
	id, s := r.desc.RangeId, &r.split
	if m.ticks >= s.verdictUntil {
		s.verdict = placementpb.Indivisible_INDIVISIBLE_UNSPECIFIED
	}
	ordered := s.probe != nil && m.ticks < s.probe.orderedUntil
	if !ordered && !saturates {
		m.endProbe(r)
		return
	}
	if s.probe == nil {
		s.probe = &probe{}
	}
	p := s.probe
	p.tick(m.sampler.Take(id))
	r.overloaded = saturates && p.held >= windowTicks
	incoming, _ := r.desc.Move()
	switch {
	case p.failures >= maxFailures:
		s.verdict, s.verdictUntil = p.verdict, m.ticks+verdictTicks
		p.orderedUntil = 0
	case ordered && p.held > 0 && p.boundary != nil && !s.requested && incoming == nil:
		p.orderedUntil = 0
		m.requestSplit(r, p.boundary)
	}
}

// probeForOrder has a range split as soon as a boundary is confirmed.
func (m *Monitor) probeForOrder(r *replica) {
	if r.split.probe == nil {
		r.split.probe = &probe{}
		m.sampler.Take(r.desc.RangeId)
	}
	r.split.probe.orderedUntil, r.split.probe.failures = m.ticks+orderTicks, 0
}

func (m *Monitor) endProbe(r *replica) {
	if r.split.probe != nil {
		m.sampler.Stop(r.desc.RangeId)
	}
	r.split.probe, r.overloaded = nil, false
}
