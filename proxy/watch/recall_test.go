package watch

import (
	"math/rand/v2"
	"testing"
)

// Clients stop at random messages, and the hub recalls whatever it can.
func TestARecallLosesAndRepeatsNothing(t *testing.T) {
	const last = 200
	recalls := 0
	for seed := range uint64(50) {
		random := rand.New(rand.NewPCG(seed, 0))
		h, history := oneRange(Limits{BufferBytes: 1000, StreamBytes: 64_000, QueuedBytes: 16_000}, putsOf(1000, 2, last))
		s := h.newStream(func() {})
		var got [3]int64
		for id := range got {
			got[id] = 1 + random.Int64N(last-1)
			s.Create(CreateRequest{Start: []byte("k"), End: []byte("l"), StartRevision: got[id] + 1, Current: last})
		}
		s.RequestProgress(last)
		wait := func() error {
			runTasks(h, history)
			if before := s.bytes; random.IntN(3) == 0 {
				h.RecallUnread()
				h.RecallUnread()
				if s.bytes < before {
					recalls++
				}
			}
			h.verifyStates()
			h.budget.verify(h.streams.open)
			return nil
		}
		answered := false
		for round := 0; !answered; round++ {
			if round > 10*last {
				t.Fatalf("seed %d: the watchers stay at %v", seed, got)
			}
			_ = wait() // It cannot fail.
			taken := s.Take()
			for i, r := range taken {
				taken[i] = nil
				for more := !r.Void(); more; more = r.HasEvents() {
					events := r.events
					m, err := r.Cut(&Encoder{Space: prefixSpace(0), HistoryBytes: 4000})
					if err != nil {
						t.Fatal(err)
					}
					for _, e := range events[:m.NumEvents] {
						got[r.WatchID]++
						if e.revision != got[r.WatchID] {
							t.Fatalf("seed %d: revision %d, want %d", seed, e.revision, got[r.WatchID])
						}
					}
					if m.NumEvents == 0 && !r.Created {
						answered = true
						if got != [3]int64{last, last, last} {
							t.Fatalf("seed %d: progress %d while the watchers are at %v", seed, r.Revision, got)
						}
					}
					_ = m.Send(wait)
				}
			}
			s.Drained()
		}
	}
	if recalls < 50 {
		t.Errorf("only %d recalls have freed anything", recalls)
	}
}
