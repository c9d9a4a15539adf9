package watch

import (
	"testing"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

func TestFrozenStreamsShortenOnlyTheirPrincipalsQueues(t *testing.T) {
	const last = 200
	h, history := oneRange(Limits{StreamBytes: 32_000, QueuedBytes: 128_000, CatchUpBytes: 4000}, putsOf(1000, 2, last))
	open := func(principal string) *Stream {
		s := h.NewStream(func() {})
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
	if h.queued != 0 || h.excesses != 0 || len(h.principals) != 0 {
		t.Errorf("still counted: %d bytes, %d in excess, principals %v", h.queued, h.excesses, h.principals)
	}
}

func TestPrincipalsTakeTurnsAtHistory(t *testing.T) {
	const last, rows = 2000, 10
	h, history := oneRange(Limits{BufferBytes: 1000, ReadRows: rows}, putsOf(1, 2, last))
	many, quiet := h.NewStream(func() {}), h.NewStream(func() {})
	for from := int64(2); from < last/2; from += 2 * rows {
		many.Create(CreateRequest{Start: []byte("k"), End: []byte("l"), StartRevision: from, Current: last, Principal: "many"})
	}
	quiet.Create(CreateRequest{Start: []byte("k"), End: []byte("l"), StartRevision: last - 2*rows, Current: last, Principal: "quiet"})
	for reads := 0; !quiet.watchers[0].synced; reads++ {
		task, ok := h.NextTask()
		if !ok || reads > 12 {
			t.Fatalf("after %d reads the quiet watcher is at %d of %d", reads, quiet.watchers[0].pos, last)
		}
		h.TaskDone(task, task.Run(history))
	}
}

func TestWatchersOfOneSpanShareTheirListOfEvents(t *testing.T) {
	h, _ := oneRange(Limits{}, putsOf(1, 2, 2))
	s := h.NewStream(func() {})
	for _, start := range []int64{0, 0, 8} {
		s.Create(CreateRequest{Start: []byte("k"), End: []byte("l"), StartRevision: start, Current: 2, NoDelete: true})
	}
	s.Take()
	h.Applied(putsOf(1, 3, 10))
	h.frontier.Cut(&placementpb.Cut{Revision: 10, Marks: []*placementpb.Mark{{RangeId: 1, Revision: 10}}})
	h.frontier.Resolved(1, 10)
	h.Step()
	got := s.Take()
	if len(got) != 3 || len(got[0].events) != 8 || len(got[2].events) != 3 {
		t.Fatalf("responses: %v", got)
	}
	if &got[0].events[0] != &got[1].events[0] {
		t.Error("each watcher has its own list")
	}
}
