package store

import (
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/hawser-kv/hawser/tests/support/bubble"
)

type smallWrite struct{ refused error }

func (w *smallWrite) Refuse(err error) { w.refused = err }

type acknowledgement struct{}

// replicating appends for each write, and applies for each acknowledgement.
type replicating struct {
	beating
	writes           []*smallWrite
	appends, applies bool
}

func (m *replicating) Handle(item any) {
	if w, ok := item.(*smallWrite); ok {
		m.writes, m.appends = append(m.writes, w), true
	} else {
		m.applies = true
	}
}

func (m *replicating) Flush(r *Round) {
	if m.appends {
		r.NeedSync()
	}
	if m.applies {
		r.OnCommitted(func() {})
	}
	m.appends, m.applies = false, false
}

// Group 1 has a write in flight when three arrive for group 2.
func TestSmallWritesGatherOnlyUnderSaturation(t *testing.T) {
	db := openDB(t, vfs.NewMem())
	defer db.Close()
	saturated := slices.Repeat([]time.Duration{time.Millisecond}, 100)
	acknowledge := func(id uint64) func(*Store) { return func(s *Store) { s.Post(id, acknowledgement{}) } }
	pass := func(d time.Duration) func(*Store) {
		return func(*Store) {
			<-time.NewTimer(d).C
			synctest.Wait()
		}
	}
	fault := errors.New("fault")
	for _, tc := range []struct {
		name  string
		waits []time.Duration
		// lone: the first write is applied before the others arrive.
		lone bool
		// then is nil if the writes must not wait at all.
		then    func(*Store)
		stay    bool
		refused error
	}{
		{name: "free cores", waits: slices.Repeat([]time.Duration{saturatedDelay / 2}, 100)},
		{name: "one pause", waits: []time.Duration{time.Minute}},
		{name: "recovered", waits: slices.Concat(saturated, make([]time.Duration, 100))},
		{name: "lone client", waits: saturated, lone: true},
		{name: "the wave applies", waits: saturated, then: acknowledge(1)},
		{name: "another group applies", waits: saturated, then: acknowledge(3), stay: true},
		{name: "the wave is slow", waits: saturated, then: pass(maxHold - 1), stay: true},
		{name: "the wave never applies", waits: saturated, then: pass(maxHold)},
		{name: "a round is full", waits: saturated, then: func(s *Store) {
			for range maxGathered - 3 {
				s.Post(3, &smallWrite{})
			}
		}},
		{name: "stop", waits: saturated, then: (*Store).Stop},
		{name: "fault", waits: saturated, then: func(s *Store) { s.fail(fault) }, stay: true, refused: fault},
	} {
		t.Run(tc.name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				var members [4]replicating
				s, err := Open(Config{
					DB: db, Loader: func(id uint64) (Member, error) { return &members[id], nil },
					Gathers: func(item any) bool { _, ok := item.(*smallWrite); return ok },
				})
				must(t, err)
				defer s.Stop()
				round := func() {
					if _, err := s.RunRound(0); !errors.Is(err, fault) {
						must(t, err)
					}
				}
				for _, wait := range tc.waits {
					s.gather.observe(wait)
				}
				s.Post(1, &smallWrite{})
				round()
				if tc.lone {
					acknowledge(1)(s)
					round()
				}
				writes := []*smallWrite{{}, {}, {}}
				for _, w := range writes {
					s.Post(2, w)
				}
				round()
				if tc.then != nil {
					if n := len(members[2].writes); n > 0 {
						t.Fatalf("%d writes passed the wave", n)
					}
					tc.then(s)
					round()
				}
				for _, w := range writes {
					if !errors.Is(w.refused, tc.refused) {
						t.Errorf("a write was refused with %v, want %v", w.refused, tc.refused)
					}
				}
				if tc.stay {
					writes = nil
				}
				if got := members[2].writes; !slices.Equal(got, writes) {
					t.Errorf("delivered %v, want %v", got, writes)
				}
			})
		})
	}
}

func TestStopwatchLeavesOutTheSleep(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		w := stopwatch{base: time.Now()}
		w.arm()
		for range 3 {
			<-time.NewTimer(time.Second).C
			w.start()
		}
		if wait, ok := w.stop(); !ok || wait != 2*time.Second {
			t.Errorf("waited %v, %v; want 2s", wait, ok)
		}
		w.start()
		if _, ok := w.stop(); ok {
			t.Error("a running worker was timed")
		}
	})
}
