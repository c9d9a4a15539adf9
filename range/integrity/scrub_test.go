package integrity

import (
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/tests/support/bubble"
)

// keyAt numbers the keys from 0 to last, where both are ends of the keyspace.
func keyAt(i, last int) []byte {
	if i == 0 || i == last {
		return nil
	}
	return []byte{byte(i)}
}

func TestJournalAgreesWithAnArrayAcrossRestarts(t *testing.T) {
	db, err := pebble.Open("db", &pebble.Options{FS: vfs.NewMem()})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = db.Close() })
	open := func() *ScrubJournal { return openScrubJournal(db, func(write func() error) error { return write() }) }
	var want [12]times
	j, rng := open(), rand.New(rand.NewPCG(1, 1))
	for now := int64(1); now < 500; now++ {
		from := rng.IntN(len(want))
		to, passed := from+1+rng.IntN(len(want)-from), rng.IntN(3) > 0
		j.Record(rangepb.Span{Start: keyAt(from, len(want)), End: keyAt(to, len(want))}, time.Unix(0, now), passed)
		x := times{now, now}
		for i := from; i < to && !passed; i++ {
			x.passed = min(x.passed, want[i].passed)
		}
		for i := from; i < to; i++ {
			want[i] = x
		}
		if now%7 == 0 {
			j = open()
		}
		for i := range want {
			if got := j.timesAt(keyAt(i, len(want))); got != want[i] {
				t.Fatalf("step %d, key %d: %v, want %v", now, i, got, want[i])
			}
		}
	}
}

func runFor(d time.Duration, start func(*background.Group)) {
	g := background.NewGroup(background.System{})
	start(g)
	<-time.After(d)
	g.Stop()
	g.Wait()
}

// Three voters share 20 ranges of 10 parts, each of which takes a minute.
func TestEveryPartIsCheckedAboutOncePerInterval(t *testing.T) {
	const parts, days = 200, 3
	var ranges []*rangepb.RangeDescriptor
	for i := 0; i < parts; i += 10 {
		ranges = append(ranges, &rangepb.RangeDescriptor{
			RangeId: uint64(i/10 + 1), Start: keyAt(i, parts), End: keyAt(i+10, parts), Replicas: []*rangepb.Replica{{NodeId: 1}, {NodeId: 2}, {NodeId: 3}},
		})
	}
	for name, c := range map[string]struct {
		nodes  uint64
		uptime time.Duration
	}{"all up": {3, days * 24 * time.Hour}, "one down": {2, days * 24 * time.Hour}, "restarts within a range": {3, 6 * time.Minute}} {
		bubble.Test(t, func(t *testing.T) {
			j := &ScrubJournal{guard: func(func() error) error { return nil }}
			j.mu.parts = []part{{}}
			var mu sync.Mutex
			var checks [parts]int
			s := ScrubSchedule{
				Interval: 24 * time.Hour, Journal: j, Replicas: func() []*rangepb.RangeDescriptor { return ranges },
				Shared: func(*background.Task) error { return nil },
				Check: func(t *background.Task, _ uint64, from []byte) ([]byte, error) {
					if !t.Sleep(time.Minute) {
						return nil, t.Context().Err()
					}
					mu.Lock()
					defer mu.Unlock()
					i := 0
					if len(from) > 0 {
						i = int(from[0])
					}
					checks[i]++
					j.Record(rangepb.Span{Start: from, End: keyAt(i+1, parts)}, t.Now(), true)
					return keyAt(i+1, parts), nil
				},
			}
			for range days * 24 * time.Hour / c.uptime {
				runFor(c.uptime, func(g *background.Group) {
					for s.NodeID = 1; s.NodeID <= c.nodes; s.NodeID++ {
						s.Start(g)
					}
				})
			}
			total := 0
			for i, n := range checks {
				if total += n; n < days {
					t.Fatalf("%s: part %d was checked %d times", name, i, n)
				}
			}
			if total > parts*days*12/10 {
				t.Errorf("%s: %d checks, of which %d are needed", name, total, parts*days)
			}
		})
	}
}

func TestScansShareOneBudget(t *testing.T) {
	for _, scans := range []int{1, 5} {
		bubble.Test(t, func(t *testing.T) {
			b := ScrubBudget{Yield: noRest}
			runFor(time.Minute, func(g *background.Group) {
				for range scans {
					g.Go(func(t *background.Task) {
						for pace, _ := b.Pace(t); t.Sleep(slice / 3); { // the sleep stands for work
							pace.Rest()
						}
					})
				}
			})
			if share := b.Spent().Minutes(); share < 0.015 || share > 0.017 {
				t.Errorf("%d scans take %.4f of a core", scans, share)
			}
		})
	}
}

func TestALongWaitCostsLessThanWork(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		b := ScrubBudget{Yield: noRest}
		runFor(time.Minute, func(g *background.Group) {
			g.Go(func(t *background.Task) {
				pace, _ := b.Pace(t)
				t.Sleep(80 * time.Millisecond)
				pace.Rest()
			})
		})
		if spent := b.Spent(); spent != 12*time.Millisecond {
			t.Errorf("a slice of 80 ms costs %v", spent)
		}
	})
}

func TestAGrowingRangeHoldsUpNoOther(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		j := &ScrubJournal{guard: func(func() error) error { return nil }}
		j.mu.parts = []part{{}}
		checked := map[uint64]bool{}
		runFor(3*maxTurn, ScrubSchedule{
			Interval: 24 * time.Hour, Journal: j, Shared: func(*background.Task) error { return nil },
			Replicas: func() []*rangepb.RangeDescriptor {
				return []*rangepb.RangeDescriptor{{RangeId: 1, End: []byte("m")}, {RangeId: 2, Start: []byte("m")}}
			},
			Check: func(t *background.Task, id uint64, from []byte) ([]byte, error) {
				checked[id] = true
				t.Sleep(time.Minute)
				return append(from, 'a'), nil
			},
		}.Start)
		if len(checked) != 2 {
			t.Errorf("checked the ranges %v", checked)
		}
	})
}

func noRest(time.Duration) time.Duration { return 0 }

// Data that was there at the start may be of any age. That of a new cluster is not, and one voter checks it in time.
func TestOnlyANewClusterWaitsForItsFirstPass(t *testing.T) {
	const interval = 24 * time.Hour
	ranges := []*rangepb.RangeDescriptor{{RangeId: 1, Replicas: []*rangepb.Replica{{NodeId: 1}, {NodeId: 2}, {NodeId: 3}}}}
	for founded, want := range map[bool]time.Duration{false: maxPoll, true: interval / 2} {
		bubble.Test(t, func(t *testing.T) {
			j := &ScrubJournal{guard: func(func() error) error { return nil }}
			j.mu.parts = []part{{}}
			began, checks := time.Now(), make(chan time.Duration, 100)
			s := ScrubSchedule{
				Interval: interval, Founded: founded, Journal: j, Replicas: func() []*rangepb.RangeDescriptor { return ranges },
				Shared: func(t *background.Task) error { return nil },
				Check: func(t *background.Task, _ uint64, _ []byte) ([]byte, error) {
					checks <- t.Now().Sub(began)
					t.Sleep(time.Second)
					j.Record(rangepb.Span{}, t.Now(), true)
					return nil, nil
				},
			}
			runFor(interval, func(g *background.Group) {
				for s.NodeID = 1; s.NodeID <= 3; s.NodeID++ {
					s.Start(g)
				}
			})
			if len(checks) != 1 {
				t.Fatalf("founded %t: %d checks in the first interval", founded, len(checks))
			}
			if got, shared := <-checks, time.Unix(0, j.sharedTimes().passed).Sub(began); got != want || shared != want {
				t.Errorf("founded %t: the range was checked after %v and the shared state after %v, want %v", founded, got, shared, want)
			}
		})
	}
}
