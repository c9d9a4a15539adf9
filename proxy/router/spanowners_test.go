package router

import (
	"errors"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proxy/admission"
)

func TestPendingSpansOfOneClientLeaveRoomForAnother(t *testing.T) {
	w := newWorld(t, 1, "m")
	w.sendCut()
	cfg := &w.router.cfg
	cfg.SpanKeys, cfg.Frontier, cfg.MaxPendingSpans = 2, pendingSpans{count: w.store.PendingSpans}, 8
	deleteAs := func(principal string) error {
		for _, k := range []string{"a", "b", "x", "y"} {
			w.must(put(k, "1"))
		}
		o, share := &op{}, cfg.Responses.newShare()
		share.client = admission.Holder{Principal: principal}
		req := &mvcc.Request{DeleteRange: &pb.DeleteRangeRequest{Key: []byte("a"), RangeEnd: []byte("z")}}
		request := func(t *task) (*mvcc.Result, error) { return w.router.do(t, req, share, false) }
		start(w.router, func(f func()) { f() }, request, func(_ *mvcc.Result, err error) { o.done, o.err = true, err })
		for w.run(o); len(w.events) > 0; {
			w.step()
		}
		return o.err
	}
	for range 4 { // each has a span in both ranges
		if err := deleteAs("flood"); err != nil {
			t.Fatal(err)
		}
	}
	if err := deleteAs("flood"); !errors.Is(err, ErrTooManyRequests) {
		t.Errorf("beyond its share: %v", err)
	}
	if err := deleteAs("quiet"); err != nil {
		t.Errorf("another client: %v", err)
	}
}
