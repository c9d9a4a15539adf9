// Package planner decides where replicas and leaders belong, and when ranges split and merge. It must never
// contact a node, move anything or read a clock: its driver shows it how the nodes are, and does what it says.
package planner

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/hawser-kv/hawser/internal/capacity/load"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// Config says how eagerly leaders are spread. Zero values are the defaults.
type Config struct {
	// Interval is the time between two looks at the nodes while nothing is to be moved. 0:
	// 10 s.
	Interval time.Duration
	// Pause is the time between a move and the next look. 0: 250 ms.
	Pause time.Duration
	// Calm is how long the same nodes must have answered before anything moves: a restart
	// moves nothing, and a node that comes back catches up first. 0: 30 s.
	Calm time.Duration
	// NoGathering keeps the leaders spread while the nodes are not busy, too. It is for tests.
	NoGathering bool
	// BusyPercent is the utilization of a node that leads at which gathered leaders are spread again. 0: 60.
	BusyPercent int
}

// EnsureDefaults fills what is zero.
func (c *Config) EnsureDefaults() {
	c.Interval = cmp.Or(c.Interval, 10*time.Second)
	c.Pause = cmp.Or(c.Pause, 250*time.Millisecond)
	c.Calm = cmp.Or(c.Calm, 30*time.Second)
	c.BusyPercent = cmp.Or(c.BusyPercent, load.Busy)
}

const (
	// slack is the part of their leaders, one in slack, by which two nodes may differ before
	// anything moves: ranges fall asleep and wake all the time.
	slack = 5
	// keptLooks is for how many looks a range is left alone that was not handed over.
	keptLooks = 30
	// busyHaste divides that and Config.Calm while a node is busy.
	busyHaste = 6
)

// Move is a range that another node shall lead.
type Move struct{ RangeID, From, To uint64 }

// Leaders gathers the leaders of ranges (gather.go), spreads them by load (spread.go), or else evens out
// their numbers. A range that sleeps has none and does not count.
//
// It begins when two nodes differ by more than one leader and by more than the slack, and
// goes on until no move brings two nodes closer. Each move goes from a node to one that has
// at least two leaders fewer, so none is ever taken back while the ranges stay the same.
type Leaders struct {
	cfg Config
	// nodes are those that answered last, ascending, and have since then.
	nodes []uint64
	since time.Time
	// uneven: it has begun, and is not done.
	uneven bool
	looks  uint64
	// kept has the ranges that were not handed over, and the look from which they may be
	// tried again.
	kept map[uint64]uint64
	// steppedAt is the time of the last step by load, and followUp its second move, or zero.
	steppedAt time.Time
	followUp  Move
	// copies has the time at which copying first reported each range, and now is that of the current look.
	copying func(rangeID uint64) bool
	copies  map[uint64]time.Time
	now     time.Time
	gathering
}

// NewLeaders returns a plan that has seen nothing yet. copying reports whether a range is being copied for a
// move. It then keeps its leader, for ten minutes at most, because another would begin the copy again.
func NewLeaders(cfg Config, copying func(rangeID uint64) bool) *Leaders {
	cfg.EnsureDefaults()
	return &Leaders{cfg: cfg, kept: make(map[uint64]uint64), copying: copying, copies: map[uint64]time.Time{}}
}

// stays reports whether a range must keep its leader for now.
func (l *Leaders) stays(rangeID uint64) bool {
	_, kept := l.kept[rangeID]
	return kept || l.copyInProgress(rangeID)
}

// Observe takes how the nodes are that answer at a moment, by id, and who has replicas of a
// range. It returns the next move, if there is one. A node that is left out because it is catching up
// still gives load away, since that load may be why it lags.
func (l *Leaders) Observe(now time.Time, loads map[uint64]*placementpb.NodeLoad, replicas func(rangeID uint64) []*rangepb.Replica) (m Move, ok bool) {
	l.looks++
	l.now = now
	maps.DeleteFunc(l.copies, func(id uint64, _ time.Time) bool { return !l.copying(id) })
	maps.DeleteFunc(l.kept, func(_, until uint64) bool { return until <= l.looks })
	var nodes, lagging []uint64
	for _, id := range slices.Sorted(maps.Keys(loads)) {
		switch n := loads[id]; {
		case !n.GetLeaving():
			nodes = append(nodes, id)
		case n.GetCatchingUp() && len(n.Leads) > 0:
			lagging = append(lagging, id)
		}
	}
	if !slices.Equal(nodes, l.nodes) || l.since.IsZero() {
		l.nodes, l.since = nodes, now
	}
	l.observeLinks(now, loads)
	calm := l.cfg.Calm
	if l.busy {
		calm /= busyHaste
	}
	if now.Sub(l.since) < calm {
		return Move{}, false
	}
	led := ledBy(nodes, loads)
	l.spread = l.busy && (l.spread || spreadingPays(loads, replicas))
	if l.spread {
		if m, led, ok = l.nextByLoad(now, append(led, ledBy(lagging, loads)...), loads, replicas); ok {
			return m, true
		}
		led = led[:len(nodes)]
	}
	if l.gathers(led, replicas) {
		if m, ok = l.nextToHome(led, replicas); ok {
			return m, true
		}
		if m, ok = l.nextFromHome(led, replicas); ok {
			return m, true
		}
		led = l.withoutHome(led, replicas)
	}
	if l.uneven || differ(led) {
		m, l.uneven = l.next(led, replicas)
		return m, l.uneven
	}
	return Move{}, false
}

// Kept says that a range was not handed over: others come first for a while.
func (l *Leaders) Kept(m Move) {
	l.kept[m.RangeID] = l.looks + keptLooks
	if l.busy {
		l.kept[m.RangeID] = l.looks + keptLooks/busyHaste
	}
	l.followUp = Move{}
}

// share is a node and the ranges that it leads, ascending.
type share struct {
	node   uint64
	ranges []uint64
}

// ledBy returns what each of the nodes leads. Of two nodes that believe to lead a range, the
// one of the higher term does.
func ledBy(nodes []uint64, loads map[uint64]*placementpb.NodeLoad) []share {
	terms := make(map[uint64]uint64)
	for _, load := range loads {
		for _, r := range load.Leads {
			terms[r.RangeId] = max(terms[r.RangeId], r.Term)
		}
	}
	led := make([]share, len(nodes))
	for i, id := range nodes {
		led[i].node = id
		for _, r := range loads[id].Leads {
			if r.Term == terms[r.RangeId] {
				led[i].ranges = append(led[i].ranges, r.RangeId)
			}
		}
		slices.Sort(led[i].ranges)
	}
	return led
}

// differ reports whether the nodes differ so much that it is worth moving something.
func differ(led []share) bool {
	if len(led) == 0 {
		return false
	}
	size := func(a, b share) int { return cmp.Compare(len(a.ranges), len(b.ranges)) }
	most, fewest := len(slices.MaxFunc(led, size).ranges), len(slices.MinFunc(led, size).ranges)
	return most-fewest > max(1, most/slack)
}

// next returns the move between the two nodes that differ most and have a range for it. Of pairs that
// differ as much, it takes the one with the lower ids.
func (l *Leaders) next(led []share, replicas func(uint64) []*rangepb.Replica) (m Move, ok bool) {
	widest := 1
	for _, from := range led {
		for _, to := range led {
			gap := len(from.ranges) - len(to.ranges)
			for i := 0; gap > widest && i < len(from.ranges); i++ {
				if id := from.ranges[i]; !l.stays(id) && hasVoterOn(replicas(id), to.node) {
					m, ok, widest = Move{RangeID: id, From: from.node, To: to.node}, true, gap
				}
			}
		}
	}
	return m, ok
}

func hasVoterOn(voters []*rangepb.Replica, node uint64) bool {
	return slices.ContainsFunc(voters, func(r *rangepb.Replica) bool { return r.GetNodeId() == node })
}
