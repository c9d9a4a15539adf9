package simulation

import (
	"fmt"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/tests/support/history"
)

// This file has the clients that send what the harness chooses. Their requests are part of the history.

// addClient returns a new client that takes no random steps. Its even id needs no permissions.
func (w *world) addClient() *simClient {
	c := newClient(w, 2*len(w.clients))
	w.clients = append(w.clients, c)
	return c
}

// spareClient returns a client without a request or a fixed server, or nil if limit of them are busy.
func (w *world) spareClient(limit int) *simClient {
	for _, c := range w.spareClients {
		if c.op == nil {
			c.server = nil
			return c
		}
	}
	if len(w.spareClients) >= limit {
		return nil
	}
	c := w.addClient()
	w.spareClients = append(w.spareClients, c)
	return c
}

func putRequest(key, value []byte, lease int64) *pb.RequestOp {
	return &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: key, Value: value, Lease: lease}}}
}

// ballastBatch is how many keys one transaction of the ballast puts.
const ballastBatch = 50

// loadBallast writes keys that no client reads to both ends of the keyspace, from a number on.
// Snapshots, hashes, backups and recoveries carry them.
func (w *world) loadBallast(from int) {
	if from >= w.opt.Ballast || !w.playing {
		return
	}
	if c := w.spareClient(2); c != nil && w.sequencer() != nil {
		txn := &pb.TxnRequest{}
		for i := range ballastBatch {
			txn.Success = append(txn.Success, putRequest(fmt.Appendf(nil, "%c/%04d", "by"[from/ballastBatch%2], from+i), fmt.Appendf(nil, "%064d", w.tick()), 0))
		}
		c.begin(&history.Op{Client: c.id, Txn: txn})
		from += ballastBatch
	}
	w.time.after(50*time.Millisecond, func() { w.loadBallast(from) })
}
