package simulation

import (
	"errors"
	"fmt"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proxy/router"
)

// deleteWidely has a client fill and delete a prefix until stop is set.
func (c *calm) deleteWidely(n *simNode, stop *bool) {
	fill := &pb.TxnRequest{}
	for i := range 12 {
		fill.Success = append(fill.Success, &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: fmt.Appendf(nil, "w%02d", i)}}})
	}
	requests := [2]*mvcc.Request{{Txn: fill}, {DeleteRange: &pb.DeleteRangeRequest{Key: []byte("w"), RangeEnd: []byte("x")}}}
	var send func(i int)
	send = func(i int) {
		if *stop {
			return
		}
		n.core.Router.Start(requests[i%2], func(f func()) { f() }, func(_ *mvcc.Result, err error) {
			if !errors.Is(err, router.ErrTooManyRequests) {
				c.failedIf(err)
			}
			c.time.after(time.Millisecond, func() { send(i + 1) })
		})
	}
	send(0)
}

// Large deletes arrive faster than they are materialized, so the range always has pending ones.
func TestMoveDuringWideDeletes(t *testing.T) {
	c := newCalmWithSpare(t, 1, NoPlant)
	stop := false
	c.deleteWidely(c.nodes[0], &stop)
	must(t, c.pass(200*time.Millisecond))
	c.moveLeader(t, func() {
		d := c.nodes[0].core.Router.Directory().Lookup(nil)
		for _, n := range c.nodes[:3] {
			if d.ReplicaOn(n.id()) == nil {
				must(t, n.materialise()) // its erasure waits for this
			} else if n.core.MVCC.Pending() == 0 {
				t.Fatalf("node %d has no pending deletion: the test shows nothing", n.index)
			}
		}
	})
	stop = true
	must(t, c.pass(100*time.Millisecond))
	must(t, c.awaitHoldings(c.nodes[0].core.Router.LocalRevision()))
}
