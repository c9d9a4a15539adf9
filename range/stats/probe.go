package stats

import (
	"bytes"
	"slices"

	"github.com/hawser-kv/hawser/internal/capacity/load"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

const (
	// minSamples make a batch, which chooses or checks a boundary.
	minSamples = 16
	// A boundary must leave each side minSide of the share of a batch's work that it is to have.
	minSide = 0.4
	// maxFailures in a row show that no boundary does.
	maxFailures = 3
	// orderTicks is how long a probe works for an order, and verdictTicks how long its failure is reported.
	orderTicks   = 60
	verdictTicks = 120
	// A split for CPU may cut the transactions of one part in maxCut of the work. Each then costs about three times as much.
	maxCut = 8
	// workUnits is the chooser's weight of a small write.
	workUnits = 16
)

// probe looks for a boundary that divides the load of a range. It chooses one from a batch of
// samples and checks it against later batches, which a sequential tail has moved past.
type probe struct {
	// orderedUntil is the tick until which the planner's order holds, or 0.
	orderedUntil int
	// share and keepTransactions are those of the order.
	share            float64
	keepTransactions bool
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
	divided := divides(p.boundary, batch, p.share)
	if divided && (!p.keepTransactions || !cutsTransactions(p.boundary, batch)) {
		if p.held == 0 {
			p.boundary = chooseBoundary(slices.Concat(p.confirming, batch), p.share)
		}
		p.held += ticks
		p.failures = 0
		return
	}
	if p.confirming != nil {
		p.failures++
	}
	p.boundary, p.confirming, p.held = chooseBoundary(batch, p.share), batch, 0
	switch {
	case divided:
		p.verdict = placementpb.Indivisible_INDIVISIBLE_TRANSACTIONS
	case hasHotKey(batch):
		p.verdict = placementpb.Indivisible_INDIVISIBLE_HOT_KEY
	default:
		p.verdict = placementpb.Indivisible_INDIVISIBLE_SEQUENTIAL_KEYS
	}
}

// sampleWrites offers each event to a sampler, with the span of its revision.
func sampleWrites(sampler *load.Sampler, rangeID uint64, events []mvcc.Event) {
	for len(events) > 0 {
		n := 1
		for n < len(events) && events[n].Revision == events[0].Revision {
			n++
		}
		var first, last []byte
		if n > 1 {
			byKey := func(a, b mvcc.Event) int { return bytes.Compare(a.Kv.Key, b.Kv.Key) }
			first, last = slices.MinFunc(events[:n], byKey).Kv.Key, slices.MaxFunc(events[:n], byKey).Kv.Key
		}
		for _, e := range events[:n] {
			work := load.OfWrites(1, float64(len(e.Kv.Key)+len(e.Kv.Value)))
			sampler.Offer(rangeID, load.Sample{Key: e.Kv.Key, Work: work, First: first, Last: last})
		}
		events = events[n:]
	}
}

// cutsTransactions reports whether too much of the work belongs to writes with keys on both sides of a boundary.
func cutsTransactions(boundary []byte, samples []load.Sample) bool {
	cut := 0.0
	for _, s := range samples {
		if bytes.Compare(s.First, boundary) < 0 && bytes.Compare(s.Last, boundary) >= 0 {
			cut += s.Work
		}
	}
	return maxCut*cut > workOf(samples)
}

func workOf(samples []load.Sample) (sum float64) {
	for _, s := range samples {
		sum += s.Work
	}
	return sum
}

// divides reports whether a boundary comes near to leaving a share of the work on its left.
func divides(boundary []byte, samples []load.Sample, share float64) bool {
	left, all := 0.0, workOf(samples)
	for _, s := range samples {
		if bytes.Compare(s.Key, boundary) < 0 {
			left += s.Work
		}
	}
	return left >= minSide*share*all && all-left >= minSide*(1-share)*all
}

// chooseBoundary sorts the samples and returns a boundary that has about a share of their work on its left, or nil.
func chooseBoundary(samples []load.Sample, share float64) []byte {
	slices.SortFunc(samples, func(a, b load.Sample) int { return bytes.Compare(a.Key, b.Key) })
	c := chooser{total: int64(workUnits * workOf(samples))}
	c.aim(share)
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
	if s.trim != nil {
		m.advanceTrim(r)
		return
	}
	ordered := s.probe != nil && m.ticks < s.probe.orderedUntil
	if !ordered && !saturates {
		m.endProbe(r)
		return
	}
	if s.probe == nil {
		s.probe = &probe{share: 0.5, keepTransactions: true} // the worker is saturated
	}
	p := s.probe
	p.tick(m.Sampler.Take(id))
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

// probeForOrder has a range split as soon as a boundary is confirmed that leaves a share of its load on the left.
func (m *Monitor) probeForOrder(r *replica, share float64, keepTransactions bool) {
	if r.split.probe == nil {
		r.split.probe = &probe{}
		m.Sampler.Take(r.desc.RangeId)
	}
	p := r.split.probe
	if share != p.share || keepTransactions && !p.keepTransactions {
		p.held = 0 // the boundary was confirmed for other sides, or without a look at transactions
	}
	p.orderedUntil, p.failures, p.share, p.keepTransactions = m.ticks+orderTicks, 0, share, keepTransactions
}

// endProbe ends all sampling of a range.
func (m *Monitor) endProbe(r *replica) {
	if r.split.probe != nil || r.split.trim != nil {
		m.Sampler.Stop(r.desc.RangeId)
	}
	r.split.probe, r.split.trim, r.overloaded = nil, nil, false
}
