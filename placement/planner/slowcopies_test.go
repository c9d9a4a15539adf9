package planner

import (
	"math"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/internal/capacity/load"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

const (
	putBytes = 16 << 10
	// A copy shares a full link evenly with about writeConnections others.
	writeConnections = 3.5
	// changeSeconds pass between the end of a copy and that of its move.
	changeSeconds = 2
	// A boundary needs splitSamples, and misses the middle by splitError.
	splitSamples, splitError = 36, 0.1
	// loadSeconds is the time constant of a measured load.
	loadSeconds = 30
)

// slowCopies is a model of capped links in which splits and copies take time, and every put adds to
// what must be copied. The planners see only the puts that chance has given each range.
type slowCopies struct {
	*model
	leaders *Leaders
	second  int
	truth   map[uint64]*rangeTruth
	// rate is the puts of the last second. lastMove is the last second in which a replica moved.
	rate     float64
	lastMove int
	// restarts counts the copies that a change of leader has wasted.
	restarts int
}

// rangeTruth is what the planners do not know of a range.
type rangeTruth struct {
	// share is its part of the puts, and samples counts them since a split was ordered.
	share, samples float64
	// sent is the bytes of the current copy, and changing the seconds since its end.
	sent     float64
	changing int
}

func newSlowCopies(t *testing.T, seed uint64, members int) *slowCopies {
	c := &slowCopies{model: newModel(t, seed, members, 3, 1), truth: map[uint64]*rangeTruth{1: {share: 1}}}
	c.MaxBytes = 0
	c.leaders = NewLeaders(Config{}, func(id uint64) bool { return c.Ranges[id-1].Order != nil })
	c.Ranges[0].Load, c.Ranges[0].Bytes, c.Ranges[0].Leader = linkPuts/2*putLoad, 20*mib, 1
	return c
}

func (c *slowCopies) pass(seconds int) {
	for range seconds {
		c.second++
		copySpeeds := c.shareLinks()
		for i := range c.Ranges {
			c.write(&c.Ranges[i])
			c.copy(&c.Ranges[i], copySpeeds)
			c.split(i)
		}
		c.moveLeader()
		c.plan()
	}
}

// shareLinks sets the rate and the members' measures. It returns the bytes per second of a copy, by sender.
func (c *slowCopies) shareLinks() map[uint64]float64 {
	n := float64(len(c.Members))
	values, copies := map[uint64]float64{}, map[uint64]float64{}
	for _, r := range c.Ranges {
		truth := c.truth[r.Desc.RangeId]
		values[r.Leader] += truth.share * (2 - 1/n)
		copies[r.Leader] += float64(count(r.Order != nil && truth.changing == 0))
	}
	c.rate = math.Inf(1)
	for _, m := range c.Members {
		values[m.NodeID] += 1 / n
		forWrites := linkPuts * writeConnections / (writeConnections + copies[m.NodeID])
		c.rate = min(c.rate, forWrites/values[m.NodeID])
	}
	speeds := map[uint64]float64{}
	for i := range c.Members {
		m := &c.Members[i]
		spare := linkPuts - c.rate*values[m.NodeID]
		speeds[m.NodeID] = spare * putBytes / max(copies[m.NodeID], 1)
		m.Peak = 0
		if spare < 0.15*linkPuts || copies[m.NodeID] > 0 {
			m.Peak, m.Saturated = 100, load.Link
		}
	}
	return speeds
}

func (c *slowCopies) write(r *Range) {
	truth, puts := c.truth[r.Desc.RangeId], 0.0
	for at := c.rng.ExpFloat64(); at < c.rate*truth.share; at += c.rng.ExpFloat64() {
		puts++
	}
	r.Bytes += int64(puts * putBytes)
	r.Load += (puts*putLoad - r.Load) / loadSeconds
	if r.SplitOrdered {
		truth.samples += puts
	}
}

func (c *slowCopies) copy(r *Range, speeds map[uint64]float64) {
	if r.Order == nil {
		return
	}
	truth := c.truth[r.Desc.RangeId]
	c.lastMove = c.second
	truth.sent += speeds[r.Leader]
	if truth.sent < float64(r.Bytes) {
		return
	}
	truth.changing++
	if truth.changing < changeSeconds {
		return
	}
	r.Desc = proto.CloneOf(r.Desc)
	r.Desc.ReplicaOn(r.Order.From).NodeId = r.Order.To
	if r.Leader == r.Order.From {
		r.Leader = r.Order.To
	}
	r.Order, truth.sent, truth.changing = nil, 0, 0
}

func (c *slowCopies) split(i int) {
	left := &c.Ranges[i]
	truth := c.truth[left.Desc.RangeId]
	if truth.samples < splitSamples || left.Order != nil {
		return
	}
	part := min(max(0.5+splitError*c.rng.NormFloat64(), 0.2), 0.8)
	left.Load, left.SplitOrdered = left.Load/2, false
	right := *left
	right.Desc = proto.CloneOf(left.Desc)
	right.Divided, right.Desc.RangeId = true, uint64(len(c.Ranges)+1)
	right.Bytes = int64(part * float64(left.Bytes))
	left.Bytes -= right.Bytes
	c.truth[right.Desc.RangeId] = &rangeTruth{share: part * truth.share}
	*truth = rangeTruth{share: (1 - part) * truth.share}
	c.Ranges = append(c.Ranges, right)
}

// moveLeader makes one transfer. The new leader begins a copy again.
func (c *slowCopies) moveLeader() {
	loads := map[uint64]*placementpb.NodeLoad{}
	for _, m := range c.Members {
		loads[m.NodeID] = &placementpb.NodeLoad{Utilization: &placementpb.Utilization{Link: uint32(m.Peak)}}
	}
	for _, r := range c.Ranges {
		n := loads[r.Leader]
		n.Leads = append(n.Leads, &placementpb.LedRange{RangeId: r.Desc.RangeId, WriteLoad: float32(r.Load)})
	}
	now := time.Unix(int64(c.second), 0)
	c.leaders.ObserveSequencer(now, 1, 100)
	if m, ok := c.leaders.Observe(now, loads, func(id uint64) []*rangepb.Replica { return c.Ranges[id-1].Desc.Replicas }); ok {
		c.Ranges[m.RangeID-1].Leader = m.To
		if truth := c.truth[m.RangeID]; truth.sent > 0 && truth.changing == 0 {
			c.restarts++
			truth.sent = 0
		}
	}
}

func (c *slowCopies) plan() {
	for _, a := range Plan(&c.Cluster) {
		switch r := &c.Ranges[a.Range]; a.Kind {
		case KindGoal:
			r.Goal = a.Goal
		case KindAbandon:
			r.Order = nil
			*c.truth[r.Desc.RangeId] = rangeTruth{share: c.truth[r.Desc.RangeId].share}
		case placementpb.PlacementJob_KIND_MOVE:
			r.Order, r.LoadAtMove = &a.Order, a.Load
		case placementpb.PlacementJob_KIND_SPLIT:
			r.SplitOrdered = true
		}
	}
}

// efficiency passes some seconds, and returns their rate as a part of that with even leaders.
func (c *slowCopies) efficiency(seconds int) (part float64) {
	n := float64(len(c.Members))
	for range seconds {
		c.pass(1)
		part += c.rate / (linkPuts * n / (3 - 1/n)) / float64(seconds)
	}
	return part
}

func TestLoadSpreadsWithinThreeMinutesAlthoughCopiesAreSlow(t *testing.T) {
	const seeds = 8
	for _, members := range []int{9, 12} {
		mean, resting := 0.0, 0
		for seed := range uint64(seeds) {
			c := newSlowCopies(t, seed, members)
			c.pass(130)
			mean += c.efficiency(30) / seeds
			resting += count(c.lastMove < c.second)
		}
		if mean < 0.88 || resting < seeds*3/4 {
			t.Errorf("%d members reach %.2f of their limit, and %d of %d clusters are at rest", members, mean, resting, seeds)
		}
	}
}

func TestALeaderStaysWhileItSendsACopy(t *testing.T) {
	c := newSlowCopies(t, 1, 9)
	c.pass(120)
	if c.lastMove == 0 || c.restarts > 0 {
		t.Errorf("%d copies began again; the last move was in second %d", c.restarts, c.lastMove)
	}
}

func TestAStuckCopyDoesNotKeepItsLeaderForGood(t *testing.T) {
	copying, now := true, time.Unix(0, 0)
	l := NewLeaders(Config{}, func(uint64) bool { return copying })
	for i, step := range []struct {
		after          time.Duration
		copying, stays bool
	}{{0, true, true}, {maxCopyTime / 2, true, true}, {maxCopyTime / 2, true, false}, {0, false, false}, {0, true, true}} {
		now, copying = now.Add(step.after), step.copying
		l.Observe(now, nil, nil)
		if l.stays(1) != step.stays {
			t.Errorf("step %d: want stays = %t", i, step.stays)
		}
	}
}

// The link is the highest measure of an idle node too.
func TestCopiesAreABurdenOnlyWhileALinkIsBusy(t *testing.T) {
	for link, burdened := range map[uint32]bool{10: false, load.Busy: true} {
		l := NewLeaders(Config{}, func(uint64) bool { return true })
		loads := map[uint64]*placementpb.NodeLoad{
			1: {Utilization: &placementpb.Utilization{Cpu: 80}, Leads: []*placementpb.LedRange{{RangeId: 1, WriteLoad: 100}}},
			2: {Utilization: &placementpb.Utilization{Cpu: 4, Link: link}},
		}
		nodes, _ := l.burdens([]share{{node: 1, ranges: []uint64{1}}, {node: 2}}, loads, func(uint64) []*rangepb.Replica { return nil })
		if got := nodes[0].sum; (got > 100) != burdened {
			t.Errorf("beside a link at %d%%, a load of 100 and one copy weigh %g", link, got)
		}
	}
}
