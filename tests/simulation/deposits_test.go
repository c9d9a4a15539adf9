package simulation

import (
	"fmt"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/mvcc"
)

// TestTransactionsLoadAllLinksEvenly: with equal links, the rate of large transactions is that of the node
// which sends most. etcd's leader sends two copies of each value. The limits are 2.25 and 6.2 times its rate.
func TestTransactionsLoadAllLinksEvenly(t *testing.T) {
	for nodes, want := range map[int]float64{3: 2, 9: 5.5} {
		t.Run(fmt.Sprint(nodes), func(t *testing.T) {
			r := newRing(t, nodes)
			r.linkRatios(16 << 10) // The later ones replace values.
			speedup, unevenness := r.linkRatios(16 << 10)
			undeposited, _ := r.linkRatios(3 << 10)
			t.Logf("%.2f times etcd's rate, and %.2f without deposits; the busiest node sends %.2f times the mean", speedup, undeposited, unevenness)
			if speedup < want || unevenness > 1.15 {
				t.Errorf("want %.2f times etcd's rate, and at most 1.15 times the mean", want)
			}
			if undeposited > 1 {
				t.Error("small transactions bypass the sequencer, which costs them a round trip")
			}
		})
	}
}

// A range stops committing just before a deposit. The transaction soon releases the key of a healthy
// range, and at once if its caller leaves. Otherwise it commits when the range does again.
func TestStuckDepositReleasesOtherRanges(t *testing.T) {
	for _, leaves := range []bool{false, true} {
		r := newRing(t, 3)
		r.window(r.put)
		r.stalledGroup = r.descriptor(2).RangeId
		value, answered, written := make([]byte, 8<<10), false, false
		for i := range value {
			value[i] = byte(r.rng.Uint32())
		}
		txn := &pb.TxnRequest{Success: []*pb.RequestOp{putRequest(r.key(1), value, 0), putRequest(r.key(2), value, 0)}}
		leave := r.node(0).core.Router.Start(&mvcc.Request{Txn: txn}, inline, func(_ *mvcc.Result, err error) {
			r.failedIf(err)
			answered = true
		})
		r.run(tickInterval)
		r.put(0, func(err error) { written = err == nil })
		if r.run(tickInterval); answered || written {
			t.Fatal("the transaction does not wait for its deposit")
		}
		within := electionTimeout + tickInterval
		if leaves {
			leave()
			within = tickInterval
		}
		if r.run(within); !written {
			t.Errorf("the caller leaves: %t; the other key is still latched after %v", leaves, within)
		}
		r.stalledGroup = 0
		r.await("the transaction", func() bool { return answered || leaves })
	}
}

// linkRatios has each node put two values of a size into pairs of ranges near and far. It returns how much
// more etcd's leader would send than the busiest node, and how much more that one sends than the mean.
func (r ring) linkRatios(valueBytes int) (speedup, unevenness float64) {
	put := func(rangeIndex, client int) *pb.RequestOp {
		value := make([]byte, valueBytes)
		for i := range value {
			value[i] = byte(r.rng.Uint32())
		}
		return putRequest(fmt.Appendf(r.key(rangeIndex), "/%d", client), value, 0)
	}
	nodes, open := len(r.nodes), 0
	counted := traffic{}
	r.net.traffic = counted
	for distance := range nodes {
		for i := range nodes {
			open++
			r.call(i, &mvcc.Request{Txn: &pb.TxnRequest{Success: []*pb.RequestOp{put(i+distance, i), put(i+distance+1, i)}}}, func(err error) {
				r.failedIf(err)
				open--
			})
		}
		r.await("the answers", func() bool { return open == 0 })
	}
	r.net.traffic = nil
	most, all := 0, 0
	for i := range nodes {
		most, all = max(most, counted[i].sent), all+counted[i].sent
	}
	etcd := nodes * nodes * 2 * 2 * valueBytes
	return float64(etcd) / float64(most), float64(most*nodes) / float64(all)
}
