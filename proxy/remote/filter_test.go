package remote

import (
	"fmt"
	"testing"

	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/proxy/watch"
)

func TestAFilterFollowsTheWatchedSpans(t *testing.T) {
	hub := newWatchService(watch.NewFrontier(), watch.Config{})
	watchKey := func(key string) *watch.Client {
		c := hub.Open()
		c.Create(watch.CreateRequest{Start: []byte(key)}, watch.AdmitAll)
		return c
	}
	var x filter
	demand, span := hub.SpanDemand(), rangepb.Span{Start: []byte("b"), End: []byte("y")}
	want := func(base uint64, starts string) {
		t.Helper()
		m := x.next(demand, span)
		var got []string
		for _, s := range m.GetSpans() {
			got = append(got, string(s.Start))
		}
		if m.GetVersion() == 0 || m.GetBase() != base || fmt.Sprintf("%q", got) != starts {
			t.Fatalf("the filter is %v, want %s on version %d", m, starts, base)
		}
	}
	watchKey("a")
	first := watchKey("c")
	want(0, `["" "y" "c"]`)
	watchKey("d")
	want(x.version, `["d"]`)
	if x.review(demand) {
		t.Error("a filter that has all spans is outdated")
	}
	first.Close()
	if !x.review(demand) {
		t.Error("a filter keeps a span without watchers")
	}

	large := watchKey("e" + string(make([]byte, maxFilterBytes/2)))
	if m := x.next(demand, span); m != nil {
		t.Errorf("a filter beyond the limit has %d spans", len(m.Spans))
	}
	large.Close()
	reviews := 1
	for ; !x.review(demand); reviews++ {
		if reviews > 2*maxFilterBytes/reviewBytes {
			t.Fatal("the feed carries its whole range for good")
		}
	}
	if reviews < maxFilterBytes/reviewBytes/2 {
		t.Errorf("a large filter is replaced after %d reviews", reviews)
	}
	x = filter{}
	want(0, `["" "y" "d"]`)
}
