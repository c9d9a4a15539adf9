package proxy

import (
	"net"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/peer"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proxy/admission"
	"github.com/hawser-kv/hawser/proxy/guard"
	"github.com/hawser-kv/hawser/proxy/origin"
)

func TestAnyNumberOfWaitersCanLeaveALock(t *testing.T) {
	g := admitter{Config: &Config{Admission: newAdmission(admission.Config{MaxBytes: 1 << 20}, nothingHeld)}}
	ctx := peer.NewContext(t.Context(), &peer.Peer{Addr: &net.UnixAddr{Net: origin.Internal}})
	for i := range 10_000 {
		leave := &mvcc.Request{DeleteRange: &pb.DeleteRangeRequest{Key: []byte("lock/waiter")}}
		if _, _, err := g.enterKeys(ctx, &guard.Caller{}, leave); err != nil {
			t.Fatalf("the delete of waiter %d: %v", i, err)
		}
	}
}
