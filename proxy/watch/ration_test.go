package watch

import (
	"slices"
	"testing"
)

func TestFrozenStreamsOfATenantHoldBoundedMemory(t *testing.T) {
	const streams, lastSmall, last, large = 200, 20, 22, 30_000
	limits := Limits{StreamBytes: 32_000, QueuedBytes: 128_000, CatchUpBytes: 32_000}
	h, history := oneRange(limits, slices.Concat(putsOf(100, 2, lastSmall), putsOf(large, lastSmall+1, last)))
	open := func(tenant string, from int64) *Stream {
		s := h.newStream(func() {})
		s.Create(CreateRequest{Start: []byte("k"), End: []byte("l"), StartRevision: from, Current: last, Principal: tenant, Tenant: true})
		runTasks(h, history)
		return s
	}
	read := func(s *Stream, from, to int64) {
		t.Helper()
		for runTasks(h, history); len(s.out) > 0; runTasks(h, history) {
			for _, r := range s.Take() {
				for _, e := range r.events {
					if e.revision != from {
						t.Fatalf("got revision %d, want %d", e.revision, from)
					}
					from++
				}
				if !r.Created && r.Revision >= from {
					t.Fatalf("a header claims revision %d before the event of %d", r.Revision, from)
				}
			}
			s.Drained()
		}
		if from != to+1 {
			t.Errorf("read up to revision %d, want %d", from-1, to)
		}
	}
	var frozen []*Stream
	for i := range int64(streams) {
		frozen = append(frozen, open("a", 2+i%lastSmall))
	}
	if held, most := heldBy(frozen...), limits.QueuedBytes+2*large+streams*2*h.budget.ration(); held > most {
		t.Errorf("%d bytes are held, want at most %d", held, most)
	}
	read(open("neighbour", 2), 2, last)
	own := open("a", 2)
	read(own, 2, lastSmall)
	for _, s := range frozen {
		s.Close()
	}
	if read(own, lastSmall+1, last); len(h.budget.starving) > 0 {
		t.Error("the tenant is still listed as starving")
	}
}
