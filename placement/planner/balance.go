package planner

import (
	"cmp"
	"slices"

	"github.com/hawser-kv/hawser/proto/rangepb"
)

// Balancing lowers one measure of the whole cluster: the sum over members of the squares of
// their bytes and of their load, each relative to the mean. Every move lowers it, so moves
// cannot form a cycle while sizes and loads stand still. The margins below absorb their noise.
const (
	// hysteresis: two members must differ by this many times the weight of the range. At 1 a
	// move would only swap their places.
	hysteresis = 1.5
	// Two members are balanced if they differ by less than these fractions of the mean.
	bytesTolerance = 0.05
	loadTolerance  = 0.25
	// Differences below minLoadGap, or below the split size divided by minBytesDivisor, are
	// not worth a move.
	minLoadGap      = 200
	minBytesDivisor = 4
	// minLoadScale keeps the load of a nearly idle cluster from outweighing its bytes. Both minimums
	// of load give way to minHotLoad while a member is busy.
	minLoadScale = 1000
	// shortlist is how many of the emptiest members are tried, in the source's zone and
	// elsewhere. It exceeds the replicas of a range.
	shortlist = 8
)

type balancer struct {
	*step
	// held are the ranges that may leave each member, by its index.
	held [][]int32
	// all and zones are the means over the members that have room for an average range.
	all   mean
	zones map[string]mean
	// Sizes and loads are divided by the scales. The gaps are the smallest that justify a move.
	bytesScale, loadScale, bytesGap, loadGap float64
	// loadFloor is the least that loadGap can be.
	loadFloor float64
}

type mean struct{ bytes, load, members float64 }

func (a mean) with(m *Member) mean {
	n := a.members + 1
	return mean{a.bytes + (float64(m.Bytes)-a.bytes)/n, a.load + (m.Load-a.load)/n, n}
}

func newBalancer(s *step) *balancer {
	b := &balancer{step: s, zones: map[string]mean{}}
	var bytes, replicas int64
	for _, m := range s.layout.members {
		bytes, replicas = bytes+m.Bytes, replicas+int64(m.Replicas)
	}
	for i := range s.layout.members {
		if m := &s.layout.members[i]; m.accepts() && m.Room > bytes/max(replicas, 1) {
			b.all, b.zones[m.Zone] = b.all.with(m), b.zones[m.Zone].with(m)
		}
	}
	b.bytesScale, b.loadScale, b.loadFloor = max(b.all.bytes, 1), max(b.all.load, minLoadScale), minLoadGap
	if s.heat.busy {
		b.loadScale, b.loadFloor = max(b.all.load, minHotLoad), minHotLoad
	}
	b.bytesGap, b.loadGap = bytesTolerance*b.all.bytes, max(s.heat.tolerance()*loadTolerance*b.all.load, b.loadFloor)
	if !s.Thorough {
		b.bytesGap = max(b.bytesGap, float64(s.MaxBytes/minBytesDivisor))
	}
	return b
}

// ranges returns the ranges that may leave a member. A balanced cluster never needs the index.
func (b *balancer) ranges(m *Member) []int32 {
	if b.held == nil {
		b.held = make([][]int32, len(b.Members))
		for i := range b.Ranges {
			if b.movable(i) {
				for _, r := range b.Ranges[i].Desc.Replicas {
					at := b.layout.index[r.NodeId]
					b.held[at] = append(b.held[at], int32(i))
				}
			}
		}
	}
	return b.held[b.layout.index[m.NodeID]]
}

// run relieves the fullest member until none can be relieved. With copysets it only makes room,
// because goals (goals.go) do the balancing.
func (b *balancer) run() {
	var sources []*Member
	for i := range b.layout.members {
		if m := &b.layout.members[i]; m.accepts() {
			sources = append(sources, m)
		}
	}
	for len(sources) > 0 && !b.saturated() {
		from := slices.MaxFunc(sources, func(x, y *Member) int {
			return cmp.Or(count(x.Excess > 0)-count(y.Excess > 0), cmp.Compare(b.fullness(x), b.fullness(y)))
		})
		if !b.makeRoom(from) && (b.repairing || b.awaitsSplits() || b.layout.copysets || !b.relieve(from)) {
			sources = slices.DeleteFunc(sources, func(m *Member) bool { return m == from })
		}
	}
}

func (b *balancer) fullness(m *Member) float64 {
	return float64(m.Bytes)/b.bytesScale + m.Load/b.loadScale
}

// targets returns the members that could receive from a source, emptiest first.
func (b *balancer) targets(from *Member, wanted func(*Member) bool) (targets []*Member) {
	for i := range b.layout.members {
		if m := &b.layout.members[i]; m != from && m.accepts() && m.Room > 0 && wanted(m) && b.canReceive(m) {
			targets = append(targets, m)
		}
	}
	slices.SortStableFunc(targets, func(x, y *Member) int { return cmp.Compare(b.fullness(x), b.fullness(y)) })
	var taken [2]int
	return slices.DeleteFunc(targets, func(m *Member) bool {
		n := &taken[count(m.Zone == from.Zone)]
		*n++
		return *n > shortlist
	})
}

// makeRoom moves the largest possible range off a member that is running out of space.
func (b *balancer) makeRoom(from *Member) bool {
	if from.Excess <= 0 {
		return false
	}
	for _, to := range b.targets(from, func(*Member) bool { return true }) {
		if i := b.choose(from, to, func(r *Range) float64 { return float64(r.Bytes) }); i >= 0 {
			b.move(i, from, to, rangepb.MoveReason_MOVE_REASON_DISK_SPACE)
			return true
		}
	}
	return false
}

// gaps reports in which respects a move between two members is justified. It must cross the
// mean, or the same bytes would move twice.
func (b *balancer) gaps(from, to *Member) (bytes, load bool) {
	mean := b.all
	if from.Zone == to.Zone {
		mean = b.zones[from.Zone]
	}
	return float64(from.Bytes-to.Bytes) > b.bytesGap && float64(from.Bytes) > mean.bytes && float64(to.Bytes) < mean.bytes,
		from.Load-to.Load > b.loadGap && from.Load > mean.load && to.Load < mean.load && !overloads(from.Peak, to.Peak)
}

// relieve makes the best move from a member to the emptiest member that has one.
func (b *balancer) relieve(from *Member) bool {
	for _, to := range b.targets(from, func(m *Member) bool { bytes, load := b.gaps(from, m); return bytes || load }) {
		byBytes, byLoad := b.gaps(from, to)
		bytesGap, loadGap := float64(from.Bytes-to.Bytes)/b.bytesScale, (from.Load-to.Load)/b.loadScale
		gains := func(r *Range) (bytes, load float64) {
			bytes, load = float64(r.weight())/b.bytesScale, r.Load/b.loadScale
			return bytes * (bytesGap - hysteresis*bytes), load * (loadGap - hysteresis*load)
		}
		i := b.choose(from, to, func(r *Range) float64 {
			if bytes, load := gains(r); byBytes && bytes > 0 || byLoad && load > 0 && !b.heat.bulky(r) {
				return b.heat.worth(r, bytes, load)
			}
			return 0
		})
		if i < 0 {
			continue
		}
		reason := rangepb.MoveReason_MOVE_REASON_BYTES
		if bytes, load := gains(&b.Ranges[i]); !byBytes || byLoad && load > bytes {
			reason = rangepb.MoveReason_MOVE_REASON_LOAD
		}
		b.move(i, from, to, reason)
		return true
	}
	return false
}

// choose returns the range with the highest positive score that may move between two members,
// or -1. A move never puts more of a range into one zone.
func (b *balancer) choose(from, to *Member, score func(*Range) float64) int {
	best, bestScore := -1, 0.0
	for _, i := range b.ranges(from) {
		r := &b.Ranges[i]
		if !b.free[i] || r.Bytes > to.Room || from.Excess <= 0 && (!b.canSend(r) || b.sharesRoute(r, to)) {
			continue
		}
		if s := score(r); s > bestScore && r.Desc.ReplicaOn(to.NodeID) == nil && b.keepsZones(r.Desc, from, to) {
			best, bestScore = int(i), s
		}
	}
	return best
}

// keepsZones reports whether a move puts no more of a range into one zone.
func (s *step) keepsZones(d *rangepb.RangeDescriptor, from, to *Member) bool {
	return from.Zone == to.Zone || s.layout.sharing(d, to.Zone, from.NodeID) <= s.layout.sharing(d, from.Zone, from.NodeID)
}
