package simulation

import (
	"fmt"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/mvcc"
)

// TestConcurrentTransactionsKeepTheirBudget: transactions on different keys of the same ranges do
// not wait for each other, nor for the ranges to commit earlier ones.
func TestConcurrentTransactionsKeepTheirBudget(t *testing.T) {
	const clients, each = 24, 4
	for client, want := range []float64{each, 2 * each} {
		m := newMeter(t, layout{3, 3, 0, []int{0}, client})
		var got float64
		for range 3 { // until the bound follows the rate
			got = m.time(func(done func(error)) {
				left := clients
				var next func(c, n int)
				next = func(c, n int) {
					name := fmt.Sprint(c, "-", n)
					txn := &pb.TxnRequest{Success: []*pb.RequestOp{putOp(keyIn(c%4, name)), putOp(keyIn(4+n, name))}}
					m.node.front().Router.Start(&mvcc.Request{Txn: txn}, inline, func(_ *mvcc.Result, err error) {
						if err == nil && n+1 < each {
							next(c, n+1)
						} else if left--; left == 0 || err != nil {
							done(err)
						}
					})
				}
				for c := range clients {
					next(c, 0)
				}
			})
		}
		if got != want {
			t.Errorf("node %d: %v round trips, want %v", client, got, want)
		}
		m.w.until(t, time.Second, "all reports", func() bool { return m.w.sequencer().core.Placement.Stats().Unreported == 0 })
	}
}
