package planner

import (
	"fmt"
	"math"
	"slices"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/internal/capacity/load"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

const (
	// linkPuts is how many values a link sends in a second, and putLoad the load of one.
	linkPuts = 60
	putLoad  = 5
	// loadNoise is the standard deviation of a range's measured load. Two seconds keep noiseMemory of
	// it, as in a mean over a minute.
	loadNoise, noiseMemory = 0.06, 0.967
)

// links is a model of members behind capped links, with clients on all of them. A range's Load is
// its share of the puts. Its leader sends two copies, and any other member forwards one.
type links struct {
	*model
	leaders *Leaders
	now     time.Time
	leader  map[uint64]uint64
	noise   map[uint64]float64
	// demand is the most puts per second that the clients send.
	demand  float64
	changes int
}

func newLinks(t *testing.T, seed uint64, members int) *links {
	l := &links{model: newModel(t, seed, members, 3, 1), leaders: NewLeaders(Config{}, noCopies), now: time.Unix(1e9, 0), leader: map[uint64]uint64{1: 1}, noise: map[uint64]float64{}, demand: 1e9}
	l.MaxBytes, l.Ranges[0].Load, l.Ranges[0].Bytes = 0, 1, 16*mib
	return l
}

// flow returns the puts per second, and the use of each member's link.
func (l *links) flow() (rate float64, use []float64) {
	n := float64(len(l.Members))
	use = slices.Repeat([]float64{1 / n}, len(l.Members))
	for _, r := range l.Ranges {
		use[l.leader[r.Desc.RangeId]-1] += r.Load * (2 - 1/n)
	}
	rate = min(linkPuts/slices.Max(use), l.demand)
	for i := range use {
		use[i] *= rate / linkPuts
	}
	return rate, use
}

// pass lets both planners work on noisy measurements, every two seconds.
func (l *links) pass(d time.Duration) {
	for end := l.now.Add(d); l.now.Before(end); l.now = l.now.Add(2 * time.Second) {
		rate, use := l.flow()
		seen := l.Cluster
		seen.Members, seen.Ranges = slices.Clone(l.Members), slices.Clone(l.Ranges)
		loads, busiest := map[uint64]*placementpb.NodeLoad{}, 0
		for i := range seen.Members {
			u := &placementpb.Utilization{}
			if use[i] > 0.8 { // below that, a link has no queue
				u.Link = uint32(100 * use[i])
			}
			seen.Members[i].Peak, busiest = load.PeakOf(u).Percent, max(busiest, int(u.Link))
			if u.Link >= load.Saturated {
				seen.Members[i].Saturated = load.Link
			}
			loads[uint64(i+1)] = &placementpb.NodeLoad{Utilization: u}
		}
		voters := map[uint64][]*rangepb.Replica{}
		for i := range seen.Ranges {
			r := &seen.Ranges[i]
			noise := noiseMemory*l.noise[r.Desc.RangeId] + math.Sqrt(1-noiseMemory*noiseMemory)*l.rng.NormFloat64()
			l.noise[r.Desc.RangeId] = noise
			r.Load *= rate * putLoad * (1 + loadNoise*noise)
			r.Leader = l.leader[r.Desc.RangeId]
			n := loads[r.Leader]
			n.Leads = append(n.Leads, &placementpb.LedRange{RangeId: r.Desc.RangeId, WriteLoad: float32(r.Load)})
			voters[r.Desc.RangeId] = r.Desc.Replicas
		}
		l.leaders.ObserveSequencer(l.now, 1, busiest)
		for range 4 {
			m, ok := l.leaders.Observe(l.now, loads, func(id uint64) []*rangepb.Replica { return voters[id] })
			if !ok {
				break
			}
			(&cluster{loads: loads}).carry(l.TB.(*testing.T), m)
			l.leader[m.RangeID] = m.To
			l.changes++
		}
		l.changes += len(l.apply(Plan(&seen))) + len(l.finishChanges(MaxForecast))
		l.renumber()
	}
}

// renumber gives the right halves of splits their IDs, and leaders to the ranges that have lost theirs.
func (l *links) renumber() {
	seen := map[uint64]bool{}
	for i := range l.Ranges {
		r := &l.Ranges[i]
		if leader := l.leader[r.Desc.RangeId]; seen[r.Desc.RangeId] {
			r.Desc = proto.CloneOf(r.Desc)
			r.Desc.RangeId = uint64(len(l.leader) + 1)
			l.leader[r.Desc.RangeId] = leader
		}
		seen[r.Desc.RangeId] = true
		if r.Desc.ReplicaOn(l.leader[r.Desc.RangeId]) == nil {
			l.leader[r.Desc.RangeId] = r.Desc.Replicas[0].NodeId
		}
	}
}

// wantSpread checks the rate against that of even leaders.
func (l *links) wantSpread() {
	l.Helper()
	n := float64(len(l.Members))
	if rate, use := l.flow(); rate < 0.82*linkPuts*n/(3-1/n) {
		l.Fatalf("%.0f puts/s on %d ranges; links at %.2f", rate, len(l.Ranges), use)
	}
}

func TestFullLinksSpreadTheLoadAndThenRest(t *testing.T) {
	for _, members := range []int{3, 6, 9, 12} {
		for seed := range uint64(3) {
			t.Run(fmt.Sprintf("%d members, seed %d", members, seed), func(t *testing.T) {
				l := newLinks(t, seed, members)
				l.pass(2 * time.Minute)
				l.wantSpread()
				l.pass(3 * time.Minute)
				l.changes = 0
				l.pass(10 * time.Minute)
				l.wantSpread()
				if l.changes > members || len(l.Ranges) > 8*members {
					t.Errorf("%d changes under a steady load, with %d ranges", l.changes, len(l.Ranges))
				}
			})
		}
	}
}

func TestLeadersGatherOnlyWhenOneLinkWouldDo(t *testing.T) {
	l := newLinks(t, 1, 3)
	l.pass(2 * time.Minute)
	l.demand = 30 // one link carries as much, and three have no queue
	l.pass(time.Minute)
	l.changes = 0
	if l.pass(6 * quietTime); l.changes > 0 {
		t.Errorf("%d changes while the load would fill one link", l.changes)
	}
	l.pass(linkMemory) // one try shows that the writes did fill it
	l.changes = 0
	if l.pass(2 * linkMemory); l.changes > 3 {
		t.Errorf("%d changes in the next hours", l.changes)
	}
	l.demand = 5
	l.pass(2 * quietTime)
	for id, node := range l.leader {
		if node != 1 {
			t.Fatalf("range %d is led by node %d of an unloaded cluster", id, node)
		}
	}
}

func TestWhichLoadSplitsARange(t *testing.T) {
	for _, c := range []struct {
		name      string
		members   int
		saturated load.Resource
		heard     bool
		work      float64
		splits    bool
	}{
		{"a full link", 3, load.Link, true, 100, true},
		{"a link with room", 3, "", true, 100, false},
		{"a node that is down", 6, load.Link, false, 100, false},
		{"a disk, and no further member", 3, load.Disk, true, 100, false},
		{"a disk, and further members", 6, load.Disk, true, 100, true},
		{"work that is not the range's", 6, load.CPU, true, 2, false},
	} {
		m := newModel(t, 1, c.members, 3, 1)
		m.Members[0].Saturated, m.Members[0].Heard, m.Ranges[0].Load, m.Ranges[0].Bytes = c.saturated, c.heard, c.work, mib
		if splits := slices.ContainsFunc(Plan(&m.Cluster), func(a Action) bool { return a.Kind == placementpb.PlacementJob_KIND_SPLIT }); splits != c.splits {
			t.Errorf("%s: splits = %t", c.name, splits)
		}
	}
}

// A release that reports no load would look idle, and get every hot leader.
func TestLeadersAreCountedBesideAnOlderRelease(t *testing.T) {
	c := newCluster(4, 4, 4)
	for _, node := range []uint64{1, 2} {
		c.loads[node].Utilization = &placementpb.Utilization{Link: 100}
		for _, r := range c.loads[node].Leads {
			r.WriteLoad = 50
		}
	}
	c.look(0)
	if got := c.rest(t, time.Minute, 100); got != "[4 4 4]" {
		t.Errorf("leaders: %s", got)
	}
}

func TestALaggingNodeGivesLeadersAwayAndTakesNone(t *testing.T) {
	for want, c := range map[string]*cluster{"[4 4 4]": newCluster(8, 2, 2), "[2 5 5]": newCluster(2, 8, 2)} {
		for _, n := range c.loads {
			n.Utilization = &placementpb.Utilization{Link: 100}
			for _, r := range n.Leads {
				r.WriteLoad = 50
			}
		}
		c.loads[1].Leaving, c.loads[1].CatchingUp = true, true
		leaders, now := NewLeaders(Config{}, noCopies), time.Unix(1e9, 0)
		voters := func(uint64) []*rangepb.Replica { return []*rangepb.Replica{{NodeId: 1}, {NodeId: 2}, {NodeId: 3}} }
		for range 30 {
			now = now.Add(time.Second)
			leaders.ObserveSequencer(now, 2, 100)
			if m, ok := leaders.Observe(now, c.loads, voters); ok {
				c.carry(t, m)
			}
		}
		if got := fmt.Sprint([]int{len(c.loads[1].Leads), len(c.loads[2].Leads), len(c.loads[3].Leads)}); got != want {
			t.Errorf("leaders: %s, want %s", got, want)
		}
	}
}

// crowded returns three members with full links and forty hot ranges, and further members that are empty.
func crowded(t *testing.T, members int) *model {
	m := newModel(t, 1, 3, 3, 40)
	m.MaxBytes = 0
	for i := range m.Members {
		m.Members[i].Saturated = load.Link
	}
	for i := range m.Ranges {
		m.Ranges[i].Load, m.Ranges[i].Bytes, m.Ranges[i].Leader, m.Ranges[i].Divided = 50, mib, uint64(1+i%3), true
	}
	for len(m.Members) < members {
		m.join(0)
	}
	return m
}

func TestAMemberGetsTwoCopiesAtATimeOverFullLinks(t *testing.T) {
	if plan := movesOf(crowded(t, 4)); len(plan) != 2 {
		t.Errorf("the plan is %v", plan)
	}
}

func TestTheHottestRangeStaysIfItCannotBeDivided(t *testing.T) {
	for hottest := range 12 {
		m := crowded(t, 9)
		r := &m.Ranges[hottest]
		r.Load, r.Indivisible, r.SplitOrdered = 200, true, true
		moves := 0
		for _, a := range Plan(&m.Cluster) {
			if a.Kind == placementpb.PlacementJob_KIND_SPLIT {
				continue
			}
			if moves++; a.Range == hottest {
				t.Errorf("the plan has %+v", a)
			}
		}
		if moves == 0 {
			t.Error("no other range moves")
		}
	}
}

func TestGoalsDoNotKeepALateMemberEmpty(t *testing.T) {
	m := crowded(t, 9)
	m.Members[8].Unreported = true
	for _, a := range Plan(&m.Cluster) {
		if a.Kind == KindGoal {
			m.Ranges[a.Range].Goal = a.Goal
		}
	}
	m.Members[8].Unreported = false
	if !slices.ContainsFunc(Plan(&m.Cluster), func(a Action) bool { return a.Kind == KindGoal && a.Goal.wants(9) }) {
		t.Error("no range is to go to the new member")
	}
}
