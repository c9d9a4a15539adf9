package proxy

import (
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/proxy/admission"
	"github.com/hawser-kv/hawser/proxy/watch"
	"github.com/hawser-kv/hawser/tests/support/bubble"
	"github.com/hawser-kv/hawser/tests/support/fakeauth"
)

func nothingHeld(int64, bool) bool { return true }

func TestBurstsOfEventsTakeTurns(t *testing.T) {
	for _, c := range []struct {
		user     string
		watchers int
		wait     time.Duration
	}{{"a", burstEvents - 1, 0}, {"a", 2*burstEvents + 1, 250 * time.Millisecond}, {"root", burstEvents, 0}} {
		bubble.Test(t, func(t *testing.T) {
			service := newWatchService(watch.NewFrontier(), watch.Config{})
			service.Cut(&placementpb.Cut{Revision: 1, First: true, Descriptors: []*rangepb.RangeDescriptor{{RangeId: 1}}})
			service.Step()
			key, client := []byte("/a/k"), service.Open()
			for range c.watchers {
				client.Create(watch.CreateRequest{Start: key, Current: 1}, watch.AdmitAll)
			}
			service.Applied(rangepb.FeedChunk{RangeID: 1, UpTo: 2}, []mvcc.Event{{Revision: 2, Kv: &mvccpb.KeyValue{Key: key, ModRevision: 2}}})
			service.Cut(&placementpb.Cut{Revision: 2, Marks: []*placementpb.Mark{{RangeId: 1, Revision: 2}}})
			service.Step()

			state := &fakeauth.States{Current: &fakeauth.Tenancy{Tenant: fakeauth.SomeTenant, Member: "a"}}
			guard, call := fakeauth.NewGuard(state, nil, false), &watchCall{ctx: t.Context(), responses: make(chan *pb.WatchResponse)}
			gate := newAdmission(admission.Config{}, nothingHeld)
			tenant := state.Caller("a")
			for _, principal := range []string{"another tenant", tenant.Principal()} { // The second is another stream's, which never ends.
				if _, err := gate.Submit(admission.ForBurst(mvcc.Client{Principal: principal})); err != nil {
					t.Fatal(err)
				}
			}
			server := newWatchServer(watchConfig{Guard: guard, Admission: gate})
			stream := server.open(call, client)
			if err := stream.owner.Bind(t.Context(), state.Caller(c.user)); err != nil {
				t.Fatal(err)
			}
			began, ended := time.Now(), make(chan error, 1)
			go func() { ended <- server.send(t.Context(), t.Context(), stream) }()
			for i := range 2 * c.watchers { // the creations, then the events
				if r := receive(t, call, ended); r.WatchId != int64(i%c.watchers) || len(r.Events) != i/c.watchers {
					t.Fatalf("%v: response %d is %v", c, i, r)
				}
			}
			if waited := time.Since(began); waited != c.wait {
				t.Errorf("%v: waited for %v", c, waited)
			}
		})
	}
}
