package replica

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

type chunks []string

func (c *chunks) Applied(chunk rangepb.FeedChunk, events []mvcc.Event) {
	var b strings.Builder
	fmt.Fprintf(&b, "r%d %s (%d, %d]", chunk.RangeID, chunk.Span, chunk.After, chunk.UpTo)
	for _, e := range events {
		fmt.Fprintf(&b, " %s@%d", e.Kv.Key, e.Revision)
	}
	*c = append(*c, b.String())
}

// What one batch has applied is told in chunks that follow on each other, each with the
// span that the range had: the events before a split are of keys that it gave away.
func TestChunksNameTheSpanThatTheRangeHad(t *testing.T) {
	event := func(key string, revision int64) mvcc.Event {
		return mvcc.Event{Revision: revision, Kv: &mvccpb.KeyValue{Key: []byte(key)}}
	}
	span := func(end string) rangepb.Span { return rangepb.Span{Start: []byte("a"), End: []byte(end)} }
	desc := func(end string) *rangepb.RangeDescriptor {
		return &rangepb.RangeDescriptor{RangeId: 4, Start: []byte("a"), End: []byte(end)}
	}
	before := appliedState{desc: desc("z"), resolved: 5}
	for _, c := range []struct {
		what string
		o    outcome
		want []string
	}{
		{"nothing new", outcome{state: before}, []string{`r4 ["a", "z") (5, 5]`}},
		{"writes", outcome{state: appliedState{desc: desc("z"), resolved: 8}, events: []mvcc.Event{event("b", 6), event("y", 7)}},
			[]string{`r4 ["a", "z") (5, 8] b@6 y@7`}},
		{"a split after a write", outcome{state: appliedState{desc: desc("m"), resolved: 7}, events: []mvcc.Event{event("y", 7)},
			splits: []appliedSplit{{span("z"), 7, nil}}}, []string{`r4 ["a", "z") (5, 7] y@7`}},
		{"writes between splits", outcome{state: appliedState{desc: desc("c"), resolved: 9},
			events: []mvcc.Event{event("y", 6), event("b", 7), event("l", 7), event("b", 9)},
			splits: []appliedSplit{{span("z"), 6, nil}, {span("m"), 8, nil}}},
			[]string{`r4 ["a", "z") (5, 6] y@6`, `r4 ["a", "m") (6, 8] b@7 l@7`, `r4 ["a", "c") (8, 9] b@9`}},
	} {
		var got chunks
		c.o.tell(&got, before)
		if !slices.Equal(got, c.want) {
			t.Errorf("%s: %q, want %q", c.what, got, c.want)
		}
	}
}
