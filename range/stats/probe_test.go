package stats

import (
	"fmt"
	"math"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

func (f *fixture) applied(key string, size int) {
	f.rev++
	f.m.Applied(f.ranges[f.indexOf([]byte(key))].RangeId, []mvcc.Event{{Kv: &mvccpb.KeyValue{Key: []byte(key), Value: make([]byte, size)}, Revision: f.rev}})
}

func TestOrderSplitsByLoadOrSaysWhyNot(t *testing.T) {
	uniform := func(i int) string { return fmt.Sprintf("%03d", i*389%1000) }
	for _, c := range []struct {
		name    string
		request func(f *fixture, i int)
		// The boundary lies between from and to. Without them there is a verdict.
		from, to string
		verdict  placementpb.Indivisible
	}{
		{"few writes", func(f *fixture, i int) { f.applied(uniform(i), 0) }, "4", "6", 0},
		{"reads", func(f *fixture, i int) { f.m.Sampler.Observe(1, []byte(uniform(i)), 1) }, "4", "6", 0},
		{"large values in one half", func(f *fixture, i int) { f.applied(uniform(i), i*389%1000/500<<18) }, "65", "85", 0},
		{"hot key", func(f *fixture, _ int) { f.applied("key", 0) }, "", "", placementpb.Indivisible_INDIVISIBLE_HOT_KEY},
		{"tail", func(f *fixture, i int) { f.applied(fmt.Sprintf("%09d", i), 0) }, "", "", placementpb.Indivisible_INDIVISIBLE_SEQUENTIAL_KEYS},
	} {
		t.Run(c.name, func(t *testing.T) {
			f := newFixture(t, 1<<30)
			f.pass(time.Second)
			f.order(true)
			for i := range 200 {
				f.pass(100 * time.Millisecond)
				c.request(f, i)
			}
			if got := f.reported[1].Indivisible; got != c.verdict {
				t.Errorf("verdict: %s", got)
			}
			if c.from == "" && len(f.splits) > 0 || c.from != "" && (len(f.splits) != 1 || f.splits[0] < c.from || f.splits[0] > c.to) {
				t.Errorf("split at %q", f.splits)
			}
			if f.m.Sampler.Active() {
				t.Error("keys are still sampled")
			}
		})
	}
}

func TestHalvesReportTheirOwnRatesAtOnce(t *testing.T) {
	f := newFixture(t, 1<<30)
	write := func(seconds int) {
		for range seconds {
			for i := range 40 {
				f.applied(fmt.Sprint(i%4), 0)
			}
			f.pass(time.Second)
		}
	}
	write(20)
	f.Split([]byte("1"), func() {})
	write(2)
	for id, want := range map[uint64]float64{1: 10, 2: 30} {
		if got := float64(f.reported[id].WritesPerSecond); math.Abs(got-want) > want/10 {
			t.Errorf("range %d: %.1f writes/s, want %.0f", id, got, want)
		}
	}
	if sum := f.m.Gauge.WriteLoad(1) + f.m.Gauge.WriteLoad(2); math.Abs(sum-40) > 1 {
		t.Errorf("the halves have a load of %.1f", sum)
	}
}

func TestASplitByLoadWaitsForAMove(t *testing.T) {
	f := newFixture(t, 1<<30)
	f.pass(time.Second)
	f.order(true)
	for splits, replicas := range [][]*rangepb.Replica{{{ReplicaId: 1}, {ReplicaId: 2, Replaces: 1}}, {{ReplicaId: 2}}} {
		f.ranges[0] = &rangepb.RangeDescriptor{RangeId: 1, Epoch: 1, Replicas: replicas}
		for i := range 100 {
			f.pass(100 * time.Millisecond)
			f.applied(fmt.Sprintf("%03d", i*389%1000), 0)
		}
		if len(f.splits) != splits {
			t.Fatalf("with the replicas %v, it split at %q", replicas, f.splits)
		}
	}
}

func TestASplitForCPULeavesItsShareAndCutsFewTransactions(t *testing.T) {
	uniform := func(i int) int { return i * 389 % 1000 }
	far := func(i int) int { return 999 - uniform(i) }
	for _, c := range []struct {
		name   string
		share  float32
		forCPU bool
		// second returns the other key of a transaction.
		second func(i int) int
		// The boundary lies between from and to. Without them there is none.
		from, to string
	}{
		{"thirds", 1.0 / 3, true, uniform, "28", "39"},
		{"neighbouring keys", 0.5, true, func(i int) int { return uniform(i) ^ 1 }, "4", "6"},
		{"distant keys", 0.5, true, far, "", ""},
		{"distant keys behind a full link", 0, false, far, "4", "6"},
	} {
		t.Run(c.name, func(t *testing.T) {
			f := newFixture(t, 1<<30)
			f.pass(time.Second)
			f.m.SplitOrdered(&placementpb.SplitOrder{RangeId: 1, Epoch: f.ranges[0].Epoch, ByLoad: true, LeftShare: c.share, KeepTransactions: c.forCPU})
			for i := range 1000 {
				f.pass(10 * time.Millisecond)
				f.rev++
				var events []mvcc.Event
				for _, key := range []int{uniform(i), c.second(i)} {
					events = append(events, mvcc.Event{Kv: &mvccpb.KeyValue{Key: fmt.Appendf(nil, "%03d", key)}, Revision: f.rev})
				}
				f.m.Applied(1, events)
			}
			refused := f.reported[1].Indivisible == placementpb.Indivisible_INDIVISIBLE_TRANSACTIONS
			if refused != (c.from == "") || refused != (len(f.splits) == 0) || !refused && (f.splits[0] < c.from || f.splits[0] > c.to) {
				t.Errorf("split at %q, with the verdict %s", f.splits, f.reported[1].Indivisible)
			}
		})
	}
}
