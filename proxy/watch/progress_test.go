package watch

import "testing"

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
			s := h.NewStream(func() {})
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
