package stats

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

func TestSizesFollowTheStore(t *testing.T) {
	for seed := range uint64(4) {
		f, random := newFixture(t, 8<<10), rand.New(rand.NewPCG(seed, 0))
		key := func() string { return fmt.Sprintf("/k/%03d", random.IntN(600)) }
		for range 40 {
			for range random.IntN(150) {
				if random.IntN(3) == 0 {
					f.delete(key())
				} else {
					f.put(key(), 200+random.IntN(1<<random.IntN(13)))
				}
			}
			switch random.IntN(7) {
			case 0, 1:
				f.Split([]byte(key()), func() {})
			case 2:
				if len(f.ranges) > 1 {
					f.merge(random.IntN(len(f.ranges) - 1))
				}
			case 3:
				f.compact()
			case 4:
				must(t, f.db.Flush())
			case 5:
				f.restart(8 << 10)
			}
			f.pass(2 * time.Second)
			f.checkSizes(1.0 / (garbageShare - 1))
		}
	}
}

func TestWritesDuringAScanCountOnce(t *testing.T) {
	f := newFixture(t, 16<<10)
	for i := range 100 {
		f.put(fmt.Sprintf("%03d", i), 1000)
	}
	late, n := f.commit(f.putEffect("001", 50_000)), 0
	f.duringScan = func() {
		if n++; n == 1 {
			late() // the scan sees this one, too
		}
		if n < 100 {
			f.put(fmt.Sprintf("%03d+", n*37%100), 1000)
		}
	}
	f.pass(time.Second)
	f.checkSizes(0.01)
}

func TestSizeFallsAfterASpanDeletionAndCompaction(t *testing.T) {
	f := newFixture(t, 16<<10)
	for i := range 500 {
		f.put(fmt.Sprintf("a/%03d", i), 1000)
	}
	f.pass(2 * time.Second)
	f.commit(mvcc.Effect{Key: []byte("a/010"), End: []byte("b"), Count: 490, Tombstone: true})()
	for f.Pending() > 0 {
		_, err := f.MaterialiseStep(1000)
		must(t, err)
	}
	f.compact()
	f.pass(3 * time.Second)
	f.checkSizes(0.15)
	if got, buckets := f.reported[1].Bytes, len(f.m.sizes.mu.buckets); got > 15_000 || buckets > 2 {
		t.Fatalf("ten keys take %d bytes in %d buckets", got, buckets)
	}
}

func TestSnapshotIsMeasuredBeforeTheNextTick(t *testing.T) {
	f := newFixture(t, 0)
	f.pass(time.Second)
	f.commit(f.putEffect("a", 5000)) // without an event, as a snapshot brings it
	f.m.Replaced(rangepb.Span{})
	f.pass(100 * time.Millisecond)
	f.checkSizes(0)
}

func TestReportsOfManySleepingReplicas(t *testing.T) {
	const n = 10_000
	f := newFixture(t, 0)
	f.ranges = nil
	var start []byte
	for i := range n {
		end := fmt.Appendf(nil, "%05d", i)
		f.ranges, start = append(f.ranges, &rangepb.RangeDescriptor{RangeId: uint64(i + 1), Epoch: 1, Start: start, End: end}), end
	}
	for range 2 {
		f.session++
		clear(f.reported)
		f.pass(7 * time.Second)
		if len(f.reported) != n || slices.Max(f.sent) > maxReportRanges {
			t.Fatalf("%d ranges were reported, in reports of %v", len(f.reported), f.sent)
		}
	}
	f.sent = nil
	f.put("00007", 100)
	f.pass(3 * time.Second)
	if !slices.Equal(f.sent, []int{1, 0, 0}) || f.reported[9].WritesPerSecond != 0.1 {
		t.Fatalf("one write led to reports of %v ranges: %v", f.sent, f.reported[9])
	}
	f.pass(windowTicks * time.Second)
	if r := f.reported[9]; r.WritesPerSecond != 0 || r.WriteBytesPerSecond != 0 {
		t.Fatalf("an idle range has load: %v", r)
	}
}

func TestBoundaryBySize(t *testing.T) {
	long := strings.Repeat("x", 2000)
	for _, c := range []struct {
		// groups are prefixes with their numbers of keys.
		groups map[string]int
		want   string
	}{
		{map[string]int{"/pods/a/": 200, "/pods/b/": 90, "/pods/c/": 110, "/secrets/a/": 90, "/secrets/b/": 510}, "/secrets/"},
		{map[string]int{"/events/": 100, "/pods/alpha/": 350, "/pods/beta/": 550}, "/pods/beta/"},
		{map[string]int{"/a/": 50, "/b/": 950}, "/b/045"},
		{map[string]int{long: 200}, long + "01"},
	} {
		f := newFixture(t, 32<<10)
		for prefix, n := range c.groups {
			for i := range n {
				f.put(fmt.Sprintf("%s%04d", prefix, i), 1000)
			}
		}
		f.pass(time.Second)
		f.order(false)
		f.order(false)
		f.pass(300 * time.Millisecond)
		if !slices.Equal(f.splits, []string{c.want}) {
			t.Errorf("split at %.40q, want %.40q", f.splits, c.want)
		}
		f.checkSizes(0.01)
	}
}

func TestHistoryOfOneKeyIsNotSearchedAgain(t *testing.T) {
	f := newFixture(t, 32<<10)
	f.put("a", 10)
	f.put("z", 10)
	for range 300 {
		f.put("hot", 1000)
	}
	f.pass(time.Second)
	f.order(false)
	f.pass(time.Second)
	f.scanned = 0
	for range 20 {
		f.put("hot", 1000)
		f.order(false)
		f.pass(time.Second)
	}
	if f.scanned > 0 || len(f.splits) > 0 {
		t.Fatalf("scanned %d keys, split at %q", f.scanned, f.splits)
	}
	for i := range 100 {
		f.put(fmt.Sprint("new/", i), 1000)
	}
	f.pass(time.Second)
	f.order(false)
	f.pass(time.Second)
	if !slices.Equal(f.splits, []string{"new/"}) {
		t.Fatalf("split at %q", f.splits)
	}
}

func TestOverload(t *testing.T) {
	uniform := func(i int) string { return fmt.Sprintf("%03d", i*389%1000) }
	for _, c := range []struct {
		name    string
		busy    []float64
		members int
		key     func(i int) string
		want    bool
	}{
		{"spare worker", []float64{1, 0}, 1, uniform, true},
		{"two tails", []float64{1, 0}, 1, func(i int) string { return fmt.Sprintf("%d/%09d", i%2, i) }, true},
		{"not saturated", []float64{0.7, 0}, 2, uniform, false},
		{"nowhere to go", []float64{1, 0.9}, 1, uniform, false},
		{"hot key", []float64{1, 0}, 2, func(i int) string {
			if i%10 == 0 {
				return uniform(i)
			}
			return "500"
		}, false},
		{"sequential tail", []float64{1, 0}, 2, func(i int) string { return fmt.Sprintf("%09d", i) }, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			f := newFixture(t, 1<<30)
			f.busy, f.members = c.busy, c.members
			for second := range 2 * windowTicks {
				for i := range 1000 {
					f.rev++
					f.m.Applied(1, []mvcc.Event{{Kv: &mvccpb.KeyValue{Key: []byte(c.key(1000*second + i))}, Revision: f.rev}})
				}
				f.pass(time.Second)
				if f.reported[1].Overloaded && (!c.want || second < windowTicks) {
					t.Fatalf("overloaded after %d s", second)
				}
			}
			overloaded := f.reported[1].Overloaded
			if overloaded {
				f.order(true)
			}
			f.pass(2 * time.Second)
			if overloaded != c.want || (len(f.splits) == 1) != c.want {
				t.Fatalf("overloaded: %t, split at %q", overloaded, f.splits)
			}
		})
	}
}

func TestTheHalfWithTheWritesIsKnownBeforeTheNextTick(t *testing.T) {
	f := newFixture(t, 1<<20)
	f.put("z", 100)
	f.pass(2 * tickInterval)
	for range 20 {
		f.put("a", 1000)
	}
	f.pass(tickInterval)
	ticks := f.m.ticks
	f.Split([]byte("m"), func() { f.m.wake(true) })
	f.pass(5 * stepPause)
	if f.m.ticks != ticks {
		t.Fatal("a tick has passed")
	}
	left, right := f.reported[f.ranges[0].RangeId], f.reported[f.ranges[1].RangeId]
	if left.Epoch != f.ranges[0].Epoch || left.WritesPerSecond != 20 || left.WriteBytesPerSecond < 20_000 || right.WritesPerSecond != 0 {
		t.Errorf("the halves report %v and %v", left, right)
	}
}

func TestANodeShedsUntilWellAfterItsReplicaHasMoved(t *testing.T) {
	f := newFixture(t, 16<<10)
	wantAfter := func(d time.Duration, want bool) {
		t.Helper()
		if f.pass(d); f.m.Shedding() != want {
			t.Errorf("after %v: want Shedding to be %t", f.now, want)
		}
	}
	wantAfter(2*time.Second, false)
	f.ranges[0] = &rangepb.RangeDescriptor{RangeId: 1, Epoch: 1, Replicas: []*rangepb.Replica{
		{ReplicaId: 1}, {NodeId: 7, ReplicaId: 2, Learner: true, Replaces: 1},
	}}
	wantAfter(2*time.Minute, true)
	f.ranges = nil
	wantAfter(30*time.Second, true)
	wantAfter(time.Minute, false)
}
