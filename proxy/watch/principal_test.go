package watch

import (
	"testing"
)

func TestFrozenStreamsShortenOnlyTheirPrincipalsQueues(t *testing.T) {
	const last = 200
	h, history := oneRange(Limits{StreamBytes: 32_000, QueuedBytes: 128_000, CatchUpBytes: 4000}, putsOf(1000, 2, last))
	open := func(principal string) *Stream {
		s := h.newStream(func() {})
		s.Create(CreateRequest{Start: []byte("k"), End: []byte("l"), StartRevision: 2, Current: last, Principal: principal})
		runTasks(h, history)
		return s
	}
	var all []*Stream
	for range 50 {
		all = append(all, open("frozen"))
	}
	quiet := open("quiet")
	if frozen := all[len(all)-1]; frozen.bytes > 8000 || quiet.bytes < 32_000 {
		t.Errorf("the last frozen stream has queued %d bytes, and the quiet one %d", frozen.bytes, quiet.bytes)
	}
	for _, s := range append(all, quiet) {
		s.Close()
	}
	if h.budget.queued != 0 || h.budget.excesses != 0 || len(h.budget.principals) != 0 {
		t.Errorf("still counted: %d bytes, %d in excess, principals %v", h.budget.queued, h.budget.excesses, h.budget.principals)
	}
}

func TestPrincipalsTakeTurnsAtHistory(t *testing.T) {
	const last, rows = 2000, 10
	h, history := oneRange(Limits{BufferBytes: 1000, ReadRows: rows}, putsOf(1, 2, last))
	many, quiet := h.newStream(func() {}), h.newStream(func() {})
	for from := int64(2); from < last/2; from += 2 * rows {
		many.Create(CreateRequest{Start: []byte("k"), End: []byte("l"), StartRevision: from, Current: last, Principal: "many"})
	}
	quiet.Create(CreateRequest{Start: []byte("k"), End: []byte("l"), StartRevision: last - 2*rows, Current: last, Principal: "quiet"})
	for reads := 0; quiet.watchers[0].state != stateIdle; reads++ {
		task, ok := h.catchUp.nextTask()
		if !ok || reads > 12 {
			t.Fatalf("after %d reads the quiet watcher is at %d of %d", reads, quiet.watchers[0].pos, last)
		}
		h.catchUp.taskDone(task, task.Run(history))
	}
}

// Scans as small as a short queue would never gain on the writes over a long link.
func TestAStreamThatReadsCatchesUpAtFullSpeedBesideFrozenOnes(t *testing.T) {
	const last = 400
	reads := func(frozen int) (n [2]int64) {
		h, history := oneRange(Limits{BufferBytes: 1000, StreamBytes: 32_000, QueuedBytes: 64_000}, putsOf(1000, 2, last))
		open := func() *Stream {
			s := h.newStream(func() {})
			s.Create(CreateRequest{Start: []byte("k"), End: []byte("l"), StartRevision: 2, Current: last})
			runTasks(h, history)
			return s
		}
		for range frozen {
			open()
		}
		for i := range n {
			before, got := h.catchUp.reads, 0
			for s := open(); len(s.out) > 0; runTasks(h, history) {
				for _, r := range s.Take() {
					got += r.NumEvents()
				}
				s.Drained()
			}
			if n[i] = h.catchUp.reads - before; got != last-1 {
				t.Fatalf("a stream got %d events, want %d", got, last-1)
			}
		}
		return n
	}
	if alone, beside := reads(0), reads(3); max(beside[0], beside[1]) > alone[0]+2 {
		t.Errorf("two streams in turn take %v scans alone, and %v beside frozen ones", alone, beside)
	}
}
