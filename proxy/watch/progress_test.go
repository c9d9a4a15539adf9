package watch

import (
	"testing"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

// After a failover, the frontier passes revisions that nobody has written, so it can be ahead of the
// revision that a request names. A new watcher that still reads history stands at the latter.
func TestANewWatcherDoesNotTurnProgressBack(t *testing.T) {
	const frontier, current = 10, 9
	for name, promise := range map[string]func(*Stream){
		"after a request":      func(s *Stream) { s.RequestProgress(current) },
		"after a notification": (*Stream).ProgressTick,
	} {
		t.Run(name, func(t *testing.T) {
			h, _ := oneRange(Limits{}, putsOf(1, 2, frontier))
			s := h.newStream(func() {})
			s.Create(CreateRequest{Start: []byte("k"), End: []byte("l"), Progress: true, Current: frontier})
			s.Take()
			promise(s)
			if out := s.Take(); len(out) != 1 || out[0].Revision != frontier {
				t.Fatalf("got %d responses, want one of progress at %d", len(out), frontier)
			}

			s.Create(CreateRequest{Start: []byte("a"), End: []byte("b"), Current: current})
			s.Take()
			s.RequestProgress(current)
			for _, r := range s.Take() {
				if r.Revision < frontier {
					t.Errorf("progress went back to %d for watcher %d", r.Revision, r.WatchID)
				}
			}
		})
	}
}

// A watcher of busy keys stays ten revisions behind, and a quiet one is notified between any two of its reads.
func TestNotificationsDoNotStarveAProgressRequest(t *testing.T) {
	const wanted = 12
	h, history := oneRange(Limits{ReadRows: 1, StreamBytes: 1000}, putsOf(1, 2, wanted))
	s := h.newStream(func() {})
	quiet := CreateRequest{Start: []byte("a"), End: []byte("b"), Progress: true, Current: wanted}
	behind := CreateRequest{Start: []byte("k"), End: []byte("l"), StartRevision: 2, Current: wanted}
	const behindID = 1
	s.Create(quiet)
	s.Create(behind)
	s.Take()
	s.RequestProgress(wanted)

	for revision := wanted + 1; revision < 200; revision++ {
		events := putsOf(1, revision, revision)
		history.events = append(history.events, events...)
		h.arrive(events)
		h.frontier.Cut(&placementpb.Cut{Revision: int64(revision), Marks: []*placementpb.Mark{{RangeId: 1, Revision: int64(revision)}}})
		h.frontier.Resolved(1, int64(revision))
		h.Step()
		s.ProgressTick()
		if task, ok := h.catchUp.nextTask(); ok {
			h.catchUp.taskDone(task, task.Run(history))
		}
		for _, r := range s.Take() {
			if r.WatchID == InvalidWatchID {
				t.Fatalf("all watchers were told of revision %d, after a notification of %d", r.Revision, revision)
			}
			if r.WatchID == behindID && r.NumEvents() == 0 {
				if r.Revision < wanted {
					t.Errorf("the request for %d was answered with %d", wanted, r.Revision)
				}
				return
			}
		}
		s.Drained()
	}
	t.Fatalf("the request for %d still waits, although the slower watcher is at %d", wanted, s.watchers[behindID].pos)
}
