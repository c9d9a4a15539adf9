package remote

import (
	"maps"
	"slices"
	"sort"
	"sync"
	"sync/atomic"

	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// presence says whether this node's replica serves a range, and if not, why.
//
//	absent ──► arriving ◄──► switching ──► here ──► damaged
//	              ▲                         │
//	              └───── falls behind ──────┘
//
// Any state returns to absent when the descriptor drops this node, and to arriving when it
// lists a new replica id. A range is here only if the local replica has everything that the
// feeds of other nodes have delivered. Serializable reads and the watch history rely on that:
// they read local data up to the frontier without further checks.
type presence uint8

const (
	here presence = iota
	// absent: the descriptor does not list this node.
	absent
	// arriving: the listed replica has no data yet, or is far behind.
	arriving
	// switching: the remote feed has stopped, so that the replica has a fixed revision to reach.
	switching
	// damaged: the replica has stopped.
	damaged
)

// place is the state of a range that has replicas on other nodes.
type place struct {
	desc     *rangepb.RangeDescriptor
	presence presence
	// fed is the highest revision that a remote feed has delivered, and fedBefore its value
	// a little earlier, which an arriving replica must reach.
	fed, fedBefore int64
	// waited counts the ticks since the replica began to arrive.
	waited int
}

// places tracks which ranges this node serves from its own replicas. It never calls
// Local.Check under its lock, because a replica that finds damage calls Lose.
type places struct {
	cfg *Config
	// watch has what the feeds have brought, and what was skipped while a range had no feed.
	watch Watch
	// elsewhere counts the ranges that are not here, and shared those with a replica on another
	// node. While they are zero, calls skip the lookup.
	elsewhere, shared atomic.Int64

	mu struct {
		sync.RWMutex
		// ranges has the shared ranges, and incoming those of them that are arriving or switching.
		ranges, incoming map[uint64]*place
		// suspects has the ticks since each was first reported (suspects.go).
		suspects map[uint64]int
	}
}

func (p *places) open(cfg *Config) {
	p.cfg = cfg
	p.mu.ranges, p.mu.incoming = make(map[uint64]*place), make(map[uint64]*place)
	p.mu.suspects = make(map[uint64]int)
	if cfg.Local == nil {
		p.elsewhere.Store(1) // all of them
		p.shared.Store(1)
	}
}

// cut applies the descriptors of a cut, and reroutes the reads of ranges that are no longer here.
func (p *places) cut(c *placementpb.Cut) {
	if p.cfg.Local == nil || !c.First && len(c.Descriptors) == 0 && len(c.Removed) == 0 {
		return
	}
	for _, id := range p.applyDescriptors(c) {
		p.cfg.RetryReads(id)
	}
}

// applyDescriptors returns the shared ranges that were here before the cut, and are elsewhere now.
func (p *places) applyDescriptors(c *placementpb.Cut) (departed []uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	// The ranges that the cut replaces or removes.
	old := make(map[uint64]*place)
	if c.First {
		maps.Copy(old, p.mu.ranges)
	}
	for _, d := range c.Descriptors {
		old[d.RangeId] = p.mu.ranges[d.RangeId]
	}
	for _, id := range c.Removed {
		old[id] = p.mu.ranges[id]
	}
	away := awaySpans(old)
	for _, d := range c.Descriptors {
		before := old[d.RangeId]
		after := p.next(before, d, away)
		if before != nil && before.presence == here && after != nil && after.presence != here {
			departed = append(departed, d.RangeId)
		}
		p.setLocked(d.RangeId, after)
		delete(old, d.RangeId)
	}
	for id := range old { // in any order
		p.setLocked(id, nil)
	}
	return departed
}

// awaySpans returns the spans of the ranges that are not here, in key order.
func awaySpans(ranges map[uint64]*place) (spans []rangepb.Span) {
	for _, x := range ranges {
		if x != nil && x.presence != here {
			spans = append(spans, x.desc.Span())
		}
	}
	slices.SortFunc(spans, compareStarts)
	return spans
}

// overlaps reports whether s shares a key with one of the disjoint, sorted spans.
func overlaps(sorted []rangepb.Span, s rangepb.Span) bool {
	i := sort.Search(len(sorted), func(i int) bool {
		return len(sorted[i].End) == 0 || string(s.Start) < string(sorted[i].End)
	})
	return i < len(sorted) && sorted[i].Overlaps(s)
}

// next returns the state of a range under a new descriptor, or nil if no other node has it.
// old is nil for a range that is new or was not shared.
func (p *places) next(old *place, d *rangepb.RangeDescriptor, away []rangepb.Span) *place {
	if !p.HasOthers(d) {
		return nil
	}
	x := &place{}
	if old != nil {
		*x = *old
	}
	x.desc = d
	switch id := p.localReplica(d); {
	case id == 0:
		x.presence = absent
	case old != nil:
		if id != p.localReplica(old.desc) {
			x.presence, x.fedBefore, x.waited = arriving, x.fed, 0
		}
	// The right half of a split is here if its keys were, even before the split is applied.
	case overlaps(away, d.Span()) || !p.cfg.Local.Have(d.Span()):
		x.presence = arriving
	}
	return x
}

// setLocked replaces the state of a range. A counter never passes through a value that is too low.
func (p *places) setLocked(id uint64, x *place) {
	away := func(x *place) int64 {
		if x != nil && x.presence != here {
			return 1
		}
		return 0
	}
	p.elsewhere.Add(away(x) - away(p.mu.ranges[id]))
	delete(p.mu.incoming, id)
	if x == nil {
		delete(p.mu.ranges, id)
	} else if p.mu.ranges[id] = x; x.presence == arriving || x.presence == switching {
		p.mu.incoming[id] = x
	}
	p.shared.Store(int64(len(p.mu.ranges)))
}

// moveLocked changes the presence of a range.
func (p *places) moveLocked(x *place, to presence) {
	next := *x
	next.presence = to
	p.setLocked(x.desc.RangeId, &next)
}

// localReplica returns the id of this node's replica in a descriptor, or 0.
func (p *places) localReplica(d *rangepb.RangeDescriptor) uint64 {
	return d.ReplicaOn(p.cfg.NodeID).GetReplicaId()
}

func (p *places) presenceOf(rangeID uint64) presence {
	if p.elsewhere.Load() == 0 {
		return here
	}
	if p.cfg.Local == nil {
		return absent
	}
	p.mu.RLock()
	defer p.mu.RUnlock()
	if x := p.mu.ranges[rangeID]; x != nil {
		return x.presence
	}
	// The directory may still have a range that a cut has just removed here.
	if p.HasOthers(p.cfg.Descriptor(rangeID)) {
		return absent
	}
	return here
}

// IsHere reports whether this node's replica serves the reads and the feed of a range.
func (p *places) IsHere(rangeID uint64) bool { return p.presenceOf(rangeID) == here }

// Arriving returns the number of replicas that are listed on this node and have not caught up.
func (p *places) Arriving() int {
	p.mu.RLock()
	defer p.mu.RUnlock()
	return len(p.mu.incoming)
}

// Shared returns a range's descriptor as of the newest cut, or nil if no other node has the range.
func (p *places) Shared(rangeID uint64) *rangepb.RangeDescriptor {
	p.mu.RLock()
	defer p.mu.RUnlock()
	if x := p.mu.ranges[rangeID]; x != nil {
		return x.desc
	}
	return nil
}

// Replicated reports whether some range has replicas on both this node and another one.
func (p *places) Replicated() bool {
	p.mu.RLock()
	defer p.mu.RUnlock()
	for _, x := range p.mu.ranges { // in any order
		if x.presence != absent {
			return true
		}
	}
	return false
}

// HasOthers reports whether other nodes have a replica of a range.
func (p *places) HasOthers(d *rangepb.RangeDescriptor) bool {
	return slices.ContainsFunc(d.GetReplicas(), func(x *rangepb.Replica) bool { return x.GetNodeId() != p.cfg.NodeID })
}

// Lose reports that this node's replica of a range is damaged. Other nodes serve the range until
// the descriptor lists a new replica here.
func (p *places) Lose(rangeID uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	x := p.mu.ranges[rangeID]
	if x == nil {
		x = &place{desc: p.cfg.Descriptor(rangeID)}
	}
	if x.desc != nil && x.presence != absent {
		p.moveLocked(x, damaged)
	}
}

// needsFeed reports whether the events of a range must come from another node.
func (p *places) needsFeed(rangeID uint64) bool {
	at := p.presenceOf(rangeID)
	return at != here && at != switching
}

// admitChunk reports whether a remote chunk that ends at upTo may be taken, and records it.
func (p *places) admitChunk(rangeID uint64, upTo int64) bool {
	if p.cfg.Local == nil {
		return true
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	x := p.mu.ranges[rangeID]
	if x == nil || x.presence == here || x.presence == switching {
		return false
	}
	x.fed = max(x.fed, upTo)
	return true
}

// shift gives a shared range another presence if may agrees. It then returns the range's descriptor, and otherwise nil.
func (p *places) shift(rangeID uint64, to presence, may func(*place) bool) *rangepb.RangeDescriptor {
	p.mu.Lock()
	defer p.mu.Unlock()
	x := p.mu.ranges[rangeID]
	if x == nil || !may(x) {
		return nil
	}
	p.moveLocked(x, to)
	return x.desc
}

// stalled returns a switching range to its remote feed. It returns the range's descriptor, or
// nil if the range was not switching.
func (p *places) stalled(rangeID uint64) *rangepb.RangeDescriptor {
	return p.shift(rangeID, arriving, func(x *place) bool { return x.presence == switching })
}

// Limits on the nudges for replicas that have not arrived.
const (
	nudgesPerTick = 16
	// maxNudgePeriods is the longest pause between two nudges, in units of the first pause.
	maxNudgePeriods = 32
)

// tick advances the replicas that are catching up. It returns the ranges that no longer need a
// remote feed, and those to nudge: a sleeping group sends no snapshot. The first nudge comes
// after patience ticks.
func (p *places) tick(patience int) (switched []*rangepb.RangeDescriptor, overdue []uint64) {
	p.mu.RLock()
	ids := slices.Sorted(maps.Keys(p.mu.incoming))
	p.mu.RUnlock()
	for _, id := range ids {
		if d := p.advance(id, arriving, switching); d != nil {
			switched = append(switched, d)
		}
		p.advance(id, switching, here)
		p.mu.Lock()
		if x := p.mu.incoming[id]; x != nil {
			// A replica that stays a few ticks behind would never reach a target that moves with each.
			if x.waited < patience || x.waited%max(patience*3/4, 1) == 0 {
				x.fedBefore = x.fed
			}
			switch {
			case !nudgeDue(x.waited+1, patience):
				x.waited++
			case len(overdue) < nudgesPerTick:
				x.waited++
				overdue = append(overdue, id)
			}
		}
		p.mu.Unlock()
	}
	return switched, overdue
}

// nudgeDue doubles the pause between nudges, up to maxNudgePeriods.
func nudgeDue(waited, patience int) bool {
	n := waited / patience
	return waited%patience == 0 && (n&(n-1) == 0 || n%maxNudgePeriods == 0)
}

// advance moves a range to the next state if its replica is ready, and then returns its descriptor.
func (p *places) advance(id uint64, from, to presence) *rangepb.RangeDescriptor {
	p.mu.RLock()
	x := p.mu.incoming[id]
	if x == nil || x.presence != from {
		p.mu.RUnlock()
		return nil
	}
	d, target := x.desc, x.fed
	if from == arriving {
		target = x.fedBefore // the feed of a busy range may always be a little ahead
	}
	p.mu.RUnlock()
	span := d.Span()
	if to == here {
		target = max(target, p.watch.Taken(span))
	}
	// Have comes first, because Check reads the engine for a range without a replica.
	if !p.cfg.Local.Have(span) ||
		p.cfg.Local.Check([]rangepb.Piece{{RangeID: id, Epoch: d.Epoch, Start: span.Start, End: span.End, Resolve: target}}) != nil {
		return nil
	}
	return p.shift(id, to, func(now *place) bool { return now == x }) // every change of state replaces the entry
}

// only reports whether this node has the only replica of a range.
func (p *places) only(rangeID uint64) bool {
	return p.shared.Load() == 0 || p.cfg.Local != nil && !p.HasOthers(p.cfg.Descriptor(rangeID))
}
