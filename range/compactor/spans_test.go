package compactor

import (
	"testing"

	"github.com/hawser-kv/hawser/mvcc"
)

// spanStore ends each pass in one step.
type spanStore struct {
	unprepared
	thresholds, removed mvcc.Thresholds
	skipped             int64
	passes              int
}

func (s *spanStore) Thresholds() mvcc.Thresholds { return s.thresholds }

func (s *spanStore) Forgotten() int64 { return s.thresholds.Lowest(nil, nil) }

func (*spanStore) Backlog() int64 { return 0 }

func (s *spanStore) Removed() mvcc.Thresholds { return s.removed }

func (s *spanStore) BeginPass(to mvcc.Thresholds) error {
	s.thresholds = mvcc.MaxThresholds(s.thresholds, to)
	return nil
}

func (s *spanStore) StepPass(int) (mvcc.GCPass, error) {
	s.removed = s.thresholds
	s.passes++
	return mvcc.GCPass{Ended: true, Collected: 1, Skipped: s.skipped}, nil
}

// twoSpans gives one revision to the keys of tenant a, and one to all others.
func twoSpans(a, others int64) mvcc.Thresholds {
	return mvcc.ThresholdsWithin([]byte("a"), []byte("b"), a, others)
}

type spansTest struct {
	*tested
	t                *testing.T
	store            *spanStore
	floors, complete mvcc.Thresholds
}

const testDelay, testGather = 2 * slowTicks, 10 * slowTicks

func newSpansTest(t *testing.T) *spansTest {
	s := &spansTest{t: t, store: &spanStore{}, complete: mvcc.UniformThresholds(1000)}
	s.tested = newTested(Config{
		Store: s.store, DelayTicks: testDelay, GatherTicks: testGather,
		Floors: func() mvcc.Thresholds { return s.floors }, CompleteByKey: func() mvcc.Thresholds { return s.complete },
	})
	return s
}

// expect passes ticks, and then compares what is removed.
func (s *spansTest) expect(ticks int, a, others int64) {
	s.t.Helper()
	for stepToRest(s.t, s.tested); ticks > 0; ticks-- {
		s.Tick()
		stepToRest(s.t, s.tested)
	}
	if want := twoSpans(a, others); s.store.removed.String() != want.String() {
		s.t.Fatalf("removed %v, want %v", s.store.removed, want)
	}
}

func TestAThresholdStaysADelayBehindItsCompaction(t *testing.T) {
	s := newSpansTest(t)
	s.Request(10)
	s.expect(testDelay-1, 0, 0)
	s.Request(20) // it does not shorten its own wait, or lengthen the first
	s.expect(1, 10, 10)
	s.expect(testDelay-1, 10, 10)
	s.expect(1, 20, 20)
	s.cfg.Hurry = func() bool { return true }
	s.floors = twoSpans(30, 0)
	s.expect(2, 30, 20)
}

func TestAnIncompleteRangeHoldsOnlyItsOwnGarbage(t *testing.T) {
	s := newSpansTest(t)
	s.complete = twoSpans(5, 1000)
	for _, revision := range []int64{10, 20} {
		s.Request(revision)
		s.expect(testDelay, 0, revision)
	}
	flushed, all := false, false
	s.Flush(func(error) { flushed = true })
	s.Await(mvcc.UniformThresholds(20), func(error) { all = true })
	if s.expect(1, 0, 20); !flushed || all {
		t.Fatalf("flushed %t, told of all keys %t", flushed, all)
	}
	s.complete = mvcc.UniformThresholds(1000)
	if s.expect(1, 20, 20); !all {
		t.Error("the wait for all keys goes on")
	}
}

func TestAWaiterHurriesOnlyItsOwnKeys(t *testing.T) {
	s := newSpansTest(t)
	s.floors = twoSpans(10, 20)
	told := false
	s.Await(twoSpans(10, 0), func(error) { told = true })
	if s.urgent() || s.Awaited() {
		t.Error("a wait for some keys makes all removal urgent")
	}
	if s.expect(0, 10, 0); !told {
		t.Error("the waiter is not told")
	}
	s.Await(twoSpans(50, 0), func(error) { t.Error("told of a revision that is not compacted") })()
	if s.hasWaiter((*waiter).partial) {
		t.Error("a cancelled waiter stays")
	}
	s.expect(testDelay, 10, 20)
}

func TestAFloorThatFallsIsNotRemoved(t *testing.T) {
	s := newSpansTest(t)
	s.floors = twoSpans(50, 0)
	s.expect(testDelay, 0, 0)
	s.floors = twoSpans(30, 0) // a hold
	s.expect(2*testDelay, 30, 0)
}

func TestPassesThatSkipMuchAreGathered(t *testing.T) {
	for skipped, want := range map[int64]int{minGatherSkipped: 49, minGatherSkipped + 1: 10} {
		s := newSpansTest(t)
		s.store.skipped = skipped
		for tick := range int64(10 * testGather) {
			s.floors = twoSpans(tick, 0)
			s.Tick()
			stepToRest(t, s.tested)
		}
		if s.store.passes != want {
			t.Errorf("%d passes that skip %d events, want %d", s.store.passes, skipped, want)
		}
	}
}
