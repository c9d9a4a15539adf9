package watch

import (
	"fmt"
	"slices"
	"strings"
	"testing"
)

// reachable returns the states to which some transitions lead from a state, with that state.
func reachable(from watcherState) []watcherState {
	found := []watcherState{from}
	for i := 0; i < len(found); i++ {
		for _, next := range transitions[found[i]] {
			if !slices.Contains(found, next) {
				found = append(found, next)
			}
		}
	}
	return found
}

func TestTransitionsLeaveNoWatcherStranded(t *testing.T) {
	for s := range numStates {
		if s.String() == "" {
			t.Errorf("state %d has no name", s)
		}
		if !slices.Contains(reachable(stateNew), s) {
			t.Errorf("no watcher can become %v", s)
		}
		if slices.Contains(transitions[s], stateNew) {
			t.Errorf("a watcher that is %v can become new", s)
		}
		if slices.Contains(transitions[s], stateEnded) != s.live() {
			t.Errorf("%v: exactly the live watchers must be able to end at once", s)
		}
		if recovers := s != stateFailed && s != stateEnded; slices.Contains(reachable(s), stateIdle) != recovers {
			t.Errorf("%v: all but failed and ended watchers must be able to become idle", s)
		}
	}
}

func TestBecomeFollowsTheTableAndKeepsTheCensus(t *testing.T) {
	counted := func(s watcherState) census {
		switch s {
		case stateNew, stateEnded:
			return census{}
		case stateIdle, stateReady:
			return census{live: 1}
		case stateHeldBack:
			return census{live: 1, behind: 1, heldBack: 1}
		}
		return census{live: 1, behind: 1}
	}
	for from := range numStates {
		for to := range numStates {
			h := &Hub{census: counted(from)}
			w := &watcher{stream: &Stream{hub: h}, state: from}
			refusal := panicOf(func() { w.become(to) })
			want := to
			if !slices.Contains(transitions[from], to) {
				want = from
				if !strings.Contains(refusal, fmt.Sprintf("is %v, and cannot become %v", from, to)) {
					t.Errorf("from %v to %v: the panic is %q", from, to, refusal)
				}
			} else if refusal != "" {
				t.Errorf("from %v to %v: %s", from, to, refusal)
			}
			if w.state != want || h.census != counted(want) {
				t.Errorf("from %v to %v: it is %v with the census %+v, want %v", from, to, w.state, h.census, want)
			}
		}
	}
}

// panicOf returns the text with which fn panics, or "".
func panicOf(fn func()) (text string) {
	defer func() { text, _ = recover().(string) }()
	fn()
	return ""
}

// failingHistory fails every scan.
type failingHistory struct{ err error }

func (h failingHistory) Scan(*Scan) error { return h.err }

// Each case brings a watcher of a hub with the revisions 2 to 100 into a state, and then ends it there.
func TestAWatcherReachesEachStateAndEndsInIt(t *testing.T) {
	limits := Limits{StreamBytes: 20_000, QueuedBytes: 10_000, CatchUpBytes: 3200, SearchedEvents: 20, BufferBytes: 1 << 20}
	live := CreateRequest{}
	old := CreateRequest{StartRevision: 2}
	read := func(r *tailRun, history History) {
		task, _ := r.catchUp.nextTask()
		r.catchUp.taskDone(task, task.Run(history))
	}
	cases := map[watcherState]struct {
		request CreateRequest
		steps   func(*tailRun, *Stream)
	}{
		stateIdle:         {live, func(*tailRun, *Stream) {}},
		stateReady:        {live, func(r *tailRun, _ *Stream) { r.put(1) }},
		stateLagging:      {live, func(r *tailRun, _ *Stream) { r.put(1); r.put(30) }},
		stateSuspended:    {live, func(r *tailRun, _ *Stream) { r.put(1); r.put(stoppingWrites) }},
		stateAwaitingRead: {old, func(*tailRun, *Stream) {}},
		stateRiding:       {old, func(r *tailRun, _ *Stream) { r.catchUp.nextTask() }},
		stateAwaitingRoom: {old, func(r *tailRun, _ *Stream) { runTasks(r.Hub, r.history) }},
		stateStarved: {CreateRequest{Tenant: true}, func(r *tailRun, s *Stream) {
			r.budget.setBytes(s, 2*limits.StreamBytes)
			r.put(1)
			s.Take()
		}},
		stateResting: {old, func(r *tailRun, _ *Stream) {
			read(r, failingHistory{ErrLater})
			read(r, failingHistory{ErrLater})
		}},
		stateFailed: {old, func(r *tailRun, _ *Stream) { read(r, failingHistory{ErrDamaged}) }},
		stateHeldBack: {old, func(r *tailRun, _ *Stream) {
			r.cfg.EventsComplete = func(_, _ []byte, _ int64) int64 { return 1 }
			r.catchUp.nextTask()
		}},
		stateParked: {live, func(r *tailRun, _ *Stream) {
			r.dispatcher.lose(gap{upTo: int64(r.last) + 5})
			r.catchUp.nextTask()
		}},
	}
	for state := range numStates {
		if !state.live() {
			continue
		}
		t.Run(state.String(), func(t *testing.T) {
			c, ok := cases[state]
			if !ok {
				t.Fatal("the state has no case")
			}
			r := newTailRun(t, limits, 99)
			s := r.newStream(func() {})
			c.request.Start, c.request.End = []byte("k"), []byte("l")
			c.request.Current = int64(r.last)
			s.Create(c.request)
			w := s.watchers[0]
			c.steps(r, s)
			if w.state != state {
				t.Fatalf("the watcher is %v", w.state)
			}
			r.verifyStates()
			s.Cancel(w.id, int64(r.last))
			r.verifyStates()
			if !w.ended() || r.census != (census{}) || len(r.groups.all) > 0 {
				t.Errorf("after its cancellation it is %v, with the census %+v and %d groups", w.state, r.census, len(r.groups.all))
			}
		})
	}
}
