package simulation

import (
	"fmt"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/proto/rangepb"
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

// fillBeside puts enough keys right after one for a large delete.
func (c *simClient) fillBeside(key []byte) {
	txn := &pb.TxnRequest{}
	for i := range 10 {
		txn.Success = append(txn.Success, putRequest(fmt.Appendf(nil, "%s/%d", key, i), c.value(), 0))
	}
	c.begin(&history.Op{Client: c.id, Txn: txn})
}

// deleteBeside deletes what fillBeside has put.
func (c *simClient) deleteBeside(key []byte) {
	c.deleteKeys(fmt.Appendf(nil, "%s/", key), fmt.Appendf(nil, "%s0", key))
}

func (c *simClient) deleteKeys(start, end []byte) {
	c.begin(&history.Op{Client: c.id, Delete: &pb.DeleteRangeRequest{Key: start, RangeEnd: end}})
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

// takesWrites reports whether the cluster is neither a follower nor about to become one.
func (w *world) takesWrites() bool { return !w.following.copying() }

// spotRead has a server answer a serializable read by itself: of a range that it does not store, and mostly also of
// that of a key. The read's timers fire at once, so it goes on as it would without a sequencer, but while writes are in flight.
func (n *simNode) spotRead(key []byte) {
	w := n.w
	c := w.spareClient(straggleClients)
	if c == nil || !n.up() || n.front().Router.Directory() == nil || !w.takesWrites() {
		return
	}
	keys := [][]byte{n.distantKey()}
	if w.rng.IntN(4) > 0 {
		keys = append(keys, key)
	}
	op := &history.Op{Client: c.id, Txn: &pb.TxnRequest{}}
	for _, key := range keys {
		r := &pb.RangeRequest{Serializable: true}
		r.Key, r.RangeEnd = clientKeysOf(n.front().Router.Directory().Lookup(key))
		op.Txn.Success = append(op.Txn.Success, rangeRequest(r))
	}
	outside := slices.ContainsFunc(spansOf(op), func(s rangepb.Span) bool { return n.front().Frontier.Outdated(s.Start, s.End) })
	w.sightings.count(readOutsideScope, outside)
	w.sightings.count(readBesideStraggler, outside && len(keys) > 1 && n.lags(key))
	c.server, w.impatient = n, true
	c.begin(op)
	w.impatient = false
}

// distantKey draws a key that the server does not store, if possible one outside the scope of its cuts.
func (n *simNode) distantKey() []byte {
	outside := func(key []byte) bool { return n.front().Frontier.Outdated(key, append(slices.Clip(key), 0)) }
	if key := n.w.keyWith(outside); outside(key) {
		return key
	}
	return n.w.keyWith(func(key []byte) bool { return !n.stores(key) })
}

// lags reports whether the server has a replica of a key, and knows of a revision that this lacks.
func (n *simNode) lags(key []byte) bool {
	f := n.front().Frontier
	newest, _ := f.Revision()
	return n.stores(key) && f.Complete(key, append(slices.Clip(key), 0)) < newest
}

// stores reports whether the server's directory lists it for a key.
func (n *simNode) stores(key []byte) bool {
	directory := n.front().Router.Directory()
	return directory != nil && directory.Lookup(key).ReplicaOn(n.id()) != nil
}
