package simulation

import (
	"bytes"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/tests/support/history"
)

// requestKind is a kind of request that clients send at random.
type requestKind int

const (
	putKind requestKind = iota
	rangeKind
	deleteKind
	txnKind
	spanDeleteKind
	spanTxnKind
	readTxnKind
	requestKinds
)

// requestMix says what the clients of a world do. One kind of request often hides the faults of another,
// as a later write wakes a stuck watcher, so each seed makes some kinds rare and others frequent.
type requestMix struct {
	weights [requestKinds]int
	// edgePercent is the share of keys that keyChooser takes from edges.
	edgePercent int
	// serializablePercent is the share of reads that are serializable. Each brings its server whole cuts for a while.
	serializablePercent int
	// variedPercent is the share of requests that get unusual options.
	variedPercent int
	// watches is how many each client opens.
	watches int
	// These are the percentages of a client's actions that are compactions and merges, beyond the usual one.
	extraCompactions, extraMerges int
	// leaseOdds: one of so many puts names a lease.
	leaseOdds int
	// A compaction keeps at least keptRevisions, and fewer than three times as many.
	keptRevisions int64
	// longestTTL bounds the leases of the clients, in seconds.
	longestTTL int64
	// lastingLeases adds leases that outlast the run.
	lastingLeases bool
}

// evenMix is the mix of a world that has not drawn one.
var evenMix = requestMix{weights: [requestKinds]int{35, 25, 8, 32}, serializablePercent: 20, watches: 4, leaseOdds: 3, keptRevisions: 10, longestTTL: leaseTTL}

func drawMix(c Case) requestMix {
	return requestMix{
		weights: [requestKinds]int{
			putKind:        oneOf(c, "puts", 10, 35, 35, 80),
			rangeKind:      oneOf(c, "ranges", 5, 25, 25, 60),
			deleteKind:     oneOf(c, "deletes", 0, 2, 8, 20),
			txnKind:        oneOf(c, "transactions", 2, 15, 32, 60),
			spanDeleteKind: oneOf(c, "span deletes", 0, 0, 2, 10),
			spanTxnKind:    oneOf(c, "span transactions", 0, 0, 2, 10),
			readTxnKind:    oneOf(c, "read transactions", 0, 4, 15),
		},
		edgePercent:         oneOf(c, "edges", 0, 30, 60, 90),
		serializablePercent: oneOf(c, "serializable", 1, 20, 20, 60),
		variedPercent:       oneOf(c, "varied requests", 0, 20, 60),
		watches:             oneOf(c, "watches", 1, 2, 4),
		extraCompactions:    oneOf(c, "compactions", 0, 2, 6),
		extraMerges:         oneOf(c, "merge rate", 0, 4, 10),
		leaseOdds:           oneOf(c, "leased puts", 2, 3, 10),
		keptRevisions:       oneOf[int64](c, "kept revisions", 1, 3, 10, 10),
		lastingLeases:       oneOf(c, "lasting leases", false, true),
		longestTTL:          oneOf[int64](c, "longest TTL", 1, 2, 2, leaseTTL),
	}
}

func (c *simClient) drawKind() requestKind {
	weights := c.w.opt.mix.weights
	if c.w.following.copying() { // a follower rejects writes
		weights[rangeKind] += 200
	}
	total := 0
	for _, weight := range weights {
		total += weight
	}
	draw := c.w.rng.IntN(total)
	kind := putKind
	for ; draw >= weights[kind]; kind++ {
		draw -= weights[kind]
	}
	return kind
}

// request begins a random request.
func (c *simClient) request() { c.requestOf(c.drawKind()) }

func (c *simClient) requestOf(kind requestKind) {
	op := &history.Op{Client: c.id}
	switch kind {
	case putKind:
		op.Put = c.requests.Put()
	case rangeKind:
		op.Range = c.rangeRequest()
	case deleteKind:
		op.Delete = c.requests.Delete()
	case spanDeleteKind:
		op.Delete = c.spanDelete()
	case spanTxnKind:
		op.Txn = c.spanTxn()
	case readTxnKind:
		op.Txn = c.readTxn()
	default:
		op.Txn = c.requests.Txn()
	}
	if c.user() == "" {
		c.w.attach(op)
		c.vary(op)
	}
	c.begin(op)
}

func (c *simClient) rangeRequest() *pb.RangeRequest {
	rng := c.w.rng
	r := c.requests.Range()
	if rng.IntN(4) == 0 && c.w.stats.Steps > 100 {
		r.Revision = c.recentRevision()
	}
	r.Serializable = c.w.readsLocally()
	return r
}

// readsLocally draws whether a read is serializable.
func (w *world) readsLocally() bool { return w.rng.IntN(100) < w.opt.mix.serializablePercent }

// readTxn reads several keys or spans at one revision.
func (c *simClient) readTxn() *pb.TxnRequest {
	rng, serializable := c.w.rng, c.w.readsLocally()
	txn := &pb.TxnRequest{}
	for range 2 + rng.IntN(2) {
		r := c.requests.Range()
		r.Serializable = serializable
		txn.Success = append(txn.Success, rangeRequest(r))
	}
	return txn
}

func (c *simClient) spanDelete() *pb.DeleteRangeRequest {
	d := &pb.DeleteRangeRequest{PrevKv: c.w.rng.IntN(4) == 0}
	d.Key, d.RangeEnd = c.span()
	return d
}

// spanTxn deletes a span, puts keys outside it and reads, in any order.
func (c *simClient) spanTxn() *pb.TxnRequest {
	d := c.spanDelete()
	ops := []*pb.RequestOp{{Request: &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: d}}, rangeRequest(c.requests.Range())}
	if key := c.key(); bytes.Compare(key, d.Key) < 0 || bytes.Compare(key, d.RangeEnd) > 0 {
		ops = append(ops, putRequest(key, c.value(), 0))
	}
	if c.w.rng.IntN(2) == 0 {
		ops = append(ops, putRequest(d.RangeEnd, c.value(), 0))
	}
	c.w.rng.Shuffle(len(ops), func(i, j int) { ops[i], ops[j] = ops[j], ops[i] })
	return &pb.TxnRequest{Success: ops}
}

// deleteSpan has a spare client delete a span.
func (c *simClient) deleteSpan() {
	if spare := c.w.spareClient(deposalClients); spare != nil {
		spare.requestOf(spanDeleteKind)
	}
}
