package proxy

import (
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/metadata"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proxy/guard"
	"github.com/hawser-kv/hawser/proxy/router"
	"github.com/hawser-kv/hawser/tests/support/fakeauth"
)

// nobodyMay is a state in which nobody may do anything.
type nobodyMay struct{ fakeauth.On }

func (nobodyMay) Allows(string, uint64, []byte, []byte, bool) error {
	return guard.Refusal(placementpb.AuthRefusal_AUTH_REFUSAL_PERMISSION_DENIED)
}

// What was granted, and acknowledged, holds on every node: one that has not heard of it
// asks S before it refuses. A serializable read is what the node knows.
func TestARefusalRestsOnTheNewestState(t *testing.T) {
	b := newBackend(t, router.Config{})
	s := &fakeauth.States{}
	b.stale = func(permit uint64) bool {
		s.Current = fakeauth.On{Rev: 5} // the cut comes while S is asked
		return permit < 5
	}
	kv := &kvServer{service: service{Config: b.config(func(c *Config) { c.Guard = fakeauth.NewGuard(s, fakeauth.Names{}, false) })}}
	ctx := metadata.NewIncomingContext(t.Context(), metadata.Pairs("token", "u"))
	do := func(req *mvcc.Request) error {
		s.Current = nobodyMay{fakeauth.On{Rev: 4}}
		c, err := kv.Guard.Who(ctx)
		if err != nil {
			t.Fatal(err)
		}
		_, share, err := kv.run(ctx, c, req, nil)
		if share != nil {
			share.Release()
		}
		return err
	}
	if err := do(&mvcc.Request{Put: &pb.PutRequest{Key: []byte("u1")}}); err != nil {
		t.Errorf("put: %v", err)
	}
	if err := do(&mvcc.Request{Range: &pb.RangeRequest{Key: []byte("u1")}}); err != nil {
		t.Errorf("read: %v", err)
	}
	if err := do(&mvcc.Request{Put: &pb.PutRequest{Key: []byte("v1")}}); err == nil {
		t.Error("a put that no state allows")
	}
	if err := do(&mvcc.Request{Range: &pb.RangeRequest{Key: []byte("u1"), Serializable: true}}); err == nil {
		t.Error("a serializable read asked S")
	}
}
