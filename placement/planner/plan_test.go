package planner

import (
	"fmt"
	"math"
	"math/rand/v2"
	"reflect"
	"slices"
	"testing"
	"time"

	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

const mib = 1 << 20

// model is a cluster in which every job that a step begins is finished before the next.
type model struct {
	testing.TB
	Cluster
	rng *rand.Rand
	// copied is the bytes of all replicas that were created. slowest is the longest Plan.
	copied  int64
	steps   int
	slowest time.Duration
	// name identifies it in a failure. accepted: its moves may lower the zones that a range survives.
	name     string
	accepted bool
}

// newModel spreads ranges of 128 to 256 MiB at random over the first holders of the nodes.
func newModel(t testing.TB, seed uint64, nodes, holders, ranges int) *model {
	m := &model{TB: t, rng: rand.New(rand.NewPCG(seed, 0)), Cluster: Cluster{Replicas: 3, MaxBytes: 256 * mib, MergeAfter: 60 * Minute}}
	for id := range uint64(nodes) {
		m.Members = append(m.Members, Member{NodeID: id + 1, Heard: true, Usage: Usage{Room: math.MaxInt64 / 2, Excess: math.MinInt64 / 2}})
	}
	for id := range uint64(ranges) {
		d := &rangepb.RangeDescriptor{RangeId: id + 1, AutomaticStart: true}
		for len(d.Replicas) < 3 {
			if node := 1 + m.rng.Uint64N(uint64(holders)); d.ReplicaOn(node) == nil {
				d.Replicas = append(d.Replicas, &rangepb.Replica{NodeId: node, ReplicaId: uint64(len(d.Replicas) + 1)})
			}
		}
		m.Ranges = append(m.Ranges, Range{Group: Group{Desc: d, Bytes: 128*mib + m.rng.Int64N(128*mib)}, Sized: true, Measured: true})
	}
	return m
}

// step plans once, finishes the jobs and returns how many there were.
func (m *model) step() int { return len(m.jobs()) }

// jobs plans once, and finishes and returns the jobs. It fails if a range ceases to survive a zone, without a change of its size.
func (m *model) jobs() []*placementpb.PlacementJob {
	m.Helper()
	began := time.Now()
	m.markUncut()
	actions := Plan(&m.Cluster)
	m.slowest, m.steps = max(m.slowest, time.Since(began)), m.steps+1
	jobs := m.apply(actions)
	m.markUncut()
	before := slices.Clone(m.Ranges)
	jobs = append(jobs, m.finishChanges(math.MaxInt)...)
	for i, r := range m.Ranges {
		if was := before[i].Desc; was != r.Desc && !m.accepted && len(was.Replicas) == len(r.Desc.Replicas) && m.survivesAZone(was) && !m.survivesAZone(r.Desc) {
			m.Fatalf("%s: %v has become %v", m.name, was, r.Desc)
		}
	}
	for _, job := range jobs {
		if job.TargetNodeId != 0 {
			m.copied += int64(job.RemainingBytes)
		}
	}
	return jobs
}

// markUncut does what the controller does for large ranges.
func (m *model) markUncut() {
	for i := range m.Ranges {
		m.Ranges[i].Uncut = m.Ranges[i].Bytes > PieceBytes && !m.Ranges[i].Uncuttable
	}
}

func isSplit(a Action) bool { return a.Kind == placementpb.PlacementJob_KIND_SPLIT }
func isMove(a Action) bool  { return a.Kind == placementpb.PlacementJob_KIND_MOVE }

func (m *model) converge() {
	m.Helper()
	for limit := m.steps + 500 + len(m.Ranges); m.step() > 0; {
		if m.steps > limit {
			m.Fatalf("%s: the planner does not come to rest: %v", m.name, m.jobs())
		}
	}
}

// usage returns what each member holds.
func (m *model) usage() []Member {
	l := RangeLayout(slices.Clone(m.Members), m.Replicas)
	for i := range m.Ranges {
		l.Count(&m.Ranges[i].Group, m.Ranges[i].Load)
	}
	return l.members
}

func bytesOf(m Member) float64 { return float64(m.Bytes) }
func loadOf(m Member) float64  { return m.Load }

func meanOf(members []Member, of func(Member) float64) (mean float64) {
	for _, m := range members {
		mean += of(m) / float64(len(members))
	}
	return mean
}

func (m *model) wantEven(members []Member, of func(Member) float64, within float64) {
	m.Helper()
	mean := meanOf(members, of)
	for _, member := range members {
		if off := of(member)/mean - 1; math.Abs(off) > within {
			m.Fatalf("node %d is %+.0f%% from the mean", member.NodeID, 100*off)
		}
	}
}

func (m *model) wantVoters(n int) {
	m.Helper()
	for _, r := range m.Ranges {
		if len(r.Desc.Replicas) != n || len(r.Desc.Voters()) != n {
			m.Fatalf("want %d voters: %v", n, r.Desc)
		}
	}
}

// grow converges, and checks the balance, the bytes moved and that noise moves nothing.
func (m *model) grow() {
	m.Helper()
	before := m.usage()
	necessary, mean := 0.0, meanOf(before, bytesOf)
	for _, member := range before {
		necessary += max(0, mean-bytesOf(member))
	}
	m.converge()
	m.wantEven(m.usage(), bytesOf, 0.15)
	m.wantVoters(3)
	if float64(m.copied) > 1.3*necessary {
		m.Fatalf("moved %.2f times the necessary bytes", float64(m.copied)/necessary)
	}
	settled, sizes := m.copied, slices.Clone(m.Ranges)
	for range 20 {
		for i := range m.Ranges {
			m.Ranges[i].Bytes = sizes[i].Bytes - m.rng.Int64N(sizes[i].Bytes/50)
		}
		m.step()
	}
	if extra := float64(m.copied - settled); extra > max(0.01*necessary, 512*mib) {
		m.Fatalf("noise of 2%% in the sizes moved %.0f MiB", extra/mib)
	}
}

func TestNewNodesGetTheirShare(t *testing.T) {
	for seed := range uint64(20) {
		newModel(t, seed, 6, 3, 32).grow()
	}
	scattered := newModel(t, 1, 20, 15, 600)
	scattered.Upgrading = true // Otherwise its ranges are also gathered on fewer sets.
	scattered.grow()
}

func BenchmarkConverge100Nodes100000Ranges(b *testing.B) {
	for b.Loop() {
		m := newModel(b, 1, 100, 97, 100_000)
		for i := range m.Members {
			m.Members[i].Zone = fmt.Sprint(i % 10)
		}
		for i := range m.Ranges { // as the planner would have placed them
			for at, r := range m.Ranges[i].Desc.Replicas {
				r.NodeId = 1 + uint64(i*7+at*31)%97
			}
			m.Ranges[i].Load = m.rng.Float64()
		}
		m.converge()
		m.wantEven(m.usage(), bytesOf, 0.15)
		if m.step() > 0 {
			b.Fatal("the planner did not stay at rest")
		}
		b.ReportMetric(float64(m.steps), "steps")
		b.ReportMetric(float64(m.slowest.Microseconds())/1000, "slowest-step-ms")
	}
}

func TestPlanIsPure(t *testing.T) {
	m := newModel(t, 1, 8, 4, 200)
	members, ranges := slices.Clone(m.Members), slices.Clone(m.Ranges)
	first := Plan(&m.Cluster)
	forecast, _ := Forecast(&m.Cluster)
	if len(first) == 0 || len(forecast) <= maxMoves || !reflect.DeepEqual(first, Plan(&m.Cluster)) {
		t.Errorf("%d actions, %d in the forecast, or a second plan differs", len(first), len(forecast))
	}
	if !slices.Equal(members, m.Members) || !reflect.DeepEqual(ranges, m.Ranges) {
		t.Error("the cluster was changed")
	}
}

func TestHotRangesAreSpreadAndBytesStayEven(t *testing.T) {
	for seed := range uint64(10) {
		m := newModel(t, seed, 9, 9, 300)
		m.converge()
		hot := 0
		for i := range m.Ranges {
			if r := &m.Ranges[i]; r.Desc.ReplicaOn(1) != nil && hot < 24 {
				r.Load, r.Bytes, hot = 1000, 32*mib, hot+1
			}
		}
		m.converge()
		m.wantEven(m.usage(), loadOf, 0.3)
		m.wantEven(m.usage(), bytesOf, 0.15)
	}
}

func TestOneHotRangeStaysWhereItIs(t *testing.T) {
	m := newModel(t, 1, 6, 6, 60)
	m.converge()
	m.Ranges[0].Load, m.Ranges[0].BytesAtSpread = 20_000, m.Ranges[0].Bytes
	if actions := Plan(&m.Cluster); len(actions) > 0 {
		t.Errorf("actions: %v", actions)
	}
}

func TestReplicasAreSpreadOverZones(t *testing.T) {
	for _, zones := range []string{"aaabbbccc", "abbbbcccc", "aaaaabbbb"} {
		m := newModel(t, 1, 9, 9, 300)
		for i := range m.Members {
			m.Members[i].Zone = zones[i : i+1]
		}
		m.converge()
		l, most := RangeLayout(m.Members, 3), 1+count(zones[8] == 'b')
		for _, r := range m.Ranges {
			for _, zone := range []string{"a", "b", "c"} {
				if l.sharing(r.Desc, zone, 0) > most {
					t.Fatalf("%s: too many replicas in zone %s: %v", zones, zone, r.Desc)
				}
			}
		}
		m.wantEven(m.usage()[6:], bytesOf, 0.15)
	}
}

func TestSpaceIsRespected(t *testing.T) {
	m := newModel(t, 1, 6, 4, 100)
	m.Members[0].Room, m.Members[0].Excess = -12_000*mib, 10_000*mib
	m.Members[4].Room = 1000 * mib
	before := m.usage()
	m.converge()
	after := m.usage()
	if gave := before[0].Bytes - after[0].Bytes; gave < 10_000*mib || after[4].Bytes > 1001*mib || after[4].Bytes == 0 {
		t.Errorf("the full node gave %d MiB, the small one took %d MiB", gave/mib, after[4].Bytes/mib)
	}
	m.wantEven([]Member{after[1], after[2], after[3], after[5]}, bytesOf, 0.15)
}

func TestLostAndDrainingNodesAreEmptied(t *testing.T) {
	m := newModel(t, 1, 6, 6, 100)
	m.converge()
	m.Members[0].Heard, m.Members[0].Down = false, true
	if m.step() > 0 {
		t.Fatal("a short outage moves replicas")
	}
	m.Members[0].Lost, m.Members[1].Draining = true, true
	m.converge()
	if u := m.usage(); u[0].Replicas+u[1].Replicas > 0 {
		t.Errorf("%d and %d replicas remain", u[0].Replicas, u[1].Replicas)
	}
	m.wantVoters(3)
	m.wantEven(m.usage()[2:], bytesOf, 0.15)
}

func TestLostNodeKeepsItsReplicasWithoutASpare(t *testing.T) {
	m := newModel(t, 1, 3, 3, 10)
	m.Members[0].Heard, m.Members[0].Down, m.Members[0].Lost = false, true, true
	m.converge()
	m.wantVoters(3)
}

func TestReplicaTargetChanges(t *testing.T) {
	m := newModel(t, 1, 6, 6, 100)
	for _, replicas := range []int{5, 3, 1, 7} {
		m.Replicas = replicas
		m.converge()
		m.wantVoters(min(replicas, 6))
		m.wantEven(m.usage(), bytesOf, 0.15)
	}
}

func TestCorruptReplicaGetsANewID(t *testing.T) {
	for _, nodes := range []int{3, 4} {
		m := newModel(t, 1, nodes, 3, 1)
		r := &m.Ranges[0]
		r.Corrupt = []uint64{2}
		m.converge()
		if m.wantVoters(3); r.Desc.Replica(2) != nil || r.Desc.Replica(4) == nil {
			t.Errorf("%d nodes: %v", nodes, r.Desc)
		}
		r.Corrupt = []uint64{1, 3, 4}
		if m.step(); nodes == 3 && r.Desc.Replica(5) != nil {
			t.Errorf("a replica was discarded although no good one is left: %v", r.Desc)
		}
	}
}

func TestSplitsAndMergesDoNotUndoEachOther(t *testing.T) {
	m := newModel(t, 1, 6, 6, 40)
	for i := range m.Ranges {
		m.Ranges[i].Bytes, m.Ranges[i].Calm = mib, 60*Minute
	}
	m.Ranges[0].Bytes = 1000 * mib
	m.Ranges[20].Desc.AutomaticStart = false
	m.Ranges[30].Calm = Minute
	m.converge()
	var sizes []int64
	for _, r := range m.Ranges {
		sizes = append(sizes, r.Bytes/mib)
	}
	if small := []int64{19, 10, 1, 9}; len(sizes) > 12 || slices.Max(sizes) > 256 || !slices.Equal(sizes[len(sizes)-4:], small) {
		t.Errorf("sizes %v, want a few of at most 256, and then %v", sizes, small)
	}
}

func TestPausedPlannerDoesOnlyWhatWasRequested(t *testing.T) {
	m := newModel(t, 3, 9, 6, 40)
	m.Paused, m.Ranges[0].Bytes, m.Ranges[5].MergeRequested = true, 1000*mib, true
	distance, moves := Distance(m.Ranges[5].Desc, m.Ranges[6].Desc), 0
	jobs, _ := Forecast(&m.Cluster)
	for _, job := range jobs {
		moves += count(job.Kind == placementpb.PlacementJob_KIND_MOVE)
	}
	if m.converge(); len(m.Ranges) != 39 || moves != distance || distance == 0 {
		t.Errorf("%d ranges after %d moves over a distance of %d", len(m.Ranges), moves, distance)
	}
}

func TestSmallClustersAreBalancedOnlyOnRequest(t *testing.T) {
	m := newModel(t, 1, 6, 3, 20)
	for i := range m.Ranges {
		m.Ranges[i].Bytes = 0
	}
	if m.step() > 0 {
		t.Error("empty ranges move by themselves")
	}
	m.Thorough = true
	m.converge()
	m.wantEven(m.usage(), bytesOf, 0.01)
}

// Whatever happens to the members during a move, the range ends with its full number of voters,
// and a voter goes only when its replacement votes.
func TestInterruptedMovesEnd(t *testing.T) {
	for seed := range uint64(3000) {
		m := newModel(t, seed, 5, 3, 1)
		g := Group{Desc: m.Ranges[0].Desc, Order: &Order{From: 1, To: 4}}
		for step := 0; ; step++ {
			victim := &m.Members[m.rng.IntN(5)]
			switch chance := m.rng.IntN(8); {
			case step >= 12:
				for i := range m.Members {
					m.Members[i].Heard, m.Members[i].Down, m.Members[i].Stalled, m.Members[i].Lost = true, false, false, false
				}
			case chance == 0:
				victim.Heard, victim.Down, victim.Stalled = false, true, m.rng.IntN(2) == 0
				victim.Lost = victim.Stalled && m.rng.IntN(2) == 0
			case chance == 1:
				victim.Draining = true
			case chance == 2:
				g.Abort = !g.Abort
			}
			g.CaughtUp = []uint64{1, 2, 3, 4, 5}
			change, _ := RangeLayout(m.Members, 3).Next(g)
			if change == nil && step >= 12 {
				break
			}
			next, err := g.Desc.After(change)
			if err != nil || step > 50 || len(next.Voters()) < 3 {
				t.Fatalf("seed %d, step %d: %v of %v: %v", seed, step, change, g.Desc, err)
			}
			g.Desc, g.Order, g.Abort = next, nil, g.Abort && len(next.Replicas) > 3
		}
		m.Ranges[0].Desc = g.Desc
		m.wantVoters(3)
	}
}

func TestMetaVotesLeaveLostAndDrainingMembers(t *testing.T) {
	m := newModel(t, 1, 7, 3, 0)
	g := Group{Desc: &rangepb.RangeDescriptor{}, CaughtUp: []uint64{2, 3, 4, 5, 6, 7}}
	for id := uint64(1); id <= 7; id++ {
		g.Desc.Replicas = append(g.Desc.Replicas, &rangepb.Replica{NodeId: id, ReplicaId: id, Learner: id > 5})
	}
	m.Members[0].Heard, m.Members[0].Down, m.Members[0].Lost, m.Members[1].Draining = false, true, true, true
	for change, _ := MetaLayout(m.Members, g.Desc, placementpb.MaxMetaVoters).Next(g); change != nil; change, _ = MetaLayout(m.Members, g.Desc, placementpb.MaxMetaVoters).Next(g) {
		g.Desc, _ = g.Desc.After(change)
	}
	if voters, learners := g.Desc.ReplicaIDs(); !slices.Equal(voters, []uint64{3, 4, 5, 6, 7}) || len(learners) != 2 {
		t.Errorf("voters %v, learners %v", voters, learners)
	}
}

func TestForecastMovesARangeOnceAfterACancellation(t *testing.T) {
	m := newModel(t, 1, 4, 3, 1)
	m.Ranges[0].Abort, m.Members[0].Draining = true, true
	if jobs, _ := Forecast(&m.Cluster); len(jobs) != 1 {
		t.Errorf("%d jobs", len(jobs))
	}
}
