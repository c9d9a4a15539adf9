package mvcc

import (
	"cmp"
	"errors"
	"fmt"
	"math/rand"
	"reflect"
	"slices"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

func eventText(e *Event) string {
	return fmt.Sprintf("%d.%d %v %v %q-%q=%q", e.Revision, e.Sub, e.Delete, e.Span, e.Kv.Key, e.SpanEnd, e.Kv.Value)
}

func texts(events []Event) (out []string) {
	for i := range events {
		out = append(out, eventText(&events[i]))
	}
	return out
}

// Parts of the events of some spans, however small, are together what Events has of each.
func TestReadEventsInParts(t *testing.T) {
	h := newHistory(t)
	rnd := rand.New(rand.NewSource(1))
	key := func() string { return fmt.Sprintf("k%02d", rnd.Intn(40)) }
	for range 150 {
		switch rnd.Intn(4) {
		case 0:
			h.do(&Request{DeleteRange: &pb.DeleteRangeRequest{Key: []byte(key()), RangeEnd: []byte(key())}})
		default:
			h.put(key(), "v"+key())
		}
	}
	spans := []Access{{Start: []byte("k03"), End: []byte("k11")}, {Start: []byte("k20"), End: []byte("k20\x00")}, {Start: []byte("k31")}}
	for _, limit := range []EventsLimit{{Bytes: 1, Rows: 1000}, {Bytes: 30, Rows: 1000}, {Bytes: 1 << 20, Rows: 3}, {Bytes: 1 << 20, Rows: 1 << 20}} {
		for _, after := range []int64{0, 20, h.rev} {
			upTo := h.rev - 10
			var want, got []Event
			for _, a := range spans {
				if err := h.s.Events(a.Start, a.End, after, upTo, false, func(e Event) (bool, error) { want = append(want, e); return true, nil }); err != nil {
					t.Fatal(err)
				}
			}
			slices.SortFunc(want, func(a, b Event) int {
				return cmp.Or(cmp.Compare(a.Revision, b.Revision), cmp.Compare(a.Sub, b.Sub))
			})
			for from := (Place{Revision: after + 1}); from.Revision <= upTo; {
				part, err := h.s.ReadEvents(spans, from, upTo, limit, nil)
				if err != nil {
					t.Fatal(err)
				}
				if part.Next == from {
					t.Fatalf("no way on from %v", from)
				}
				got, from = append(got, part.Events...), part.Next
			}
			if !slices.Equal(texts(got), texts(want)) {
				t.Fatalf("after %d, limit %v:\n%v\nwant\n%v", after, limit, texts(got), texts(want))
			}
		}
	}
	stop := errors.New("stop")
	if _, err := h.s.ReadEvents(spans, Place{Revision: 1}, h.rev, EventsLimit{Bytes: 1 << 20, Rows: 1 << 20}, func() error { return stop }); !errors.Is(err, stop) {
		t.Errorf("pause: %v", err)
	}
}

// A read of events lists the deletion of a span, or what is left of it, until it is written out.
func TestReadEventsListsADeletionThatIsWrittenOut(t *testing.T) {
	h := newHistory(t)
	for i := range 30 {
		h.put(fmt.Sprintf("k%02d", i), "v")
	}
	before := h.rev
	h.deleteSpan("k", "l")
	h.put("k05", "again")
	all := EventsLimit{Bytes: 1 << 20, Rows: 1 << 20}
	for {
		pending := h.s.PendingIn([]byte("k03"), []byte("k20"))
		read, err := h.s.ReadEvents([]Access{{Start: []byte("k03"), End: []byte("k20")}}, Place{Revision: before}, h.rev, all, nil)
		if err != nil || !reflect.DeepEqual(read.Pending, pending) {
			t.Fatalf("%v; the read says %v is pending, not %v", err, read.Pending, pending)
		}
		did, err := h.s.MaterialiseStep(4)
		if err != nil {
			t.Fatal(err)
		}
		if did.Done && len(pending) == 0 {
			break
		}
	}
}
