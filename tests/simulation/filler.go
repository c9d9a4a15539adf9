package simulation

import (
	"fmt"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/tests/support/history"
)

const (
	// A filler sends at most fillRequests, with pauses of up to fillPause.
	fillRequests = 200
	fillPause    = 20 * time.Millisecond
	// A fill has up to fillKeys. Pages begin at the last pagedKeys.
	fillKeys, pagedKeys = 64, 12
)

// filler writes keys in ascending, descending or random order, and between the writes reads pages
// and counts around the newest ones. Only such reads fill the caches that later writes must maintain.
type filler struct {
	w *world
	// There are two clients, so that one request which hangs does not end the fill.
	clients [2]*simClient
	sent    int

	// server takes all requests while it is a running member, so that reads meet what earlier ones have cached.
	server *simNode
	// reads has the spans that were read during the current fill.
	reads [][2][]byte

	// prefix numbers the current fill's prefix, and prefixes counts all so far.
	prefix, prefixes int
	// order has the numbers of the current fill's keys, of which so many are written.
	order   []int
	written int
	// lease is that of all keys of the fill, or nil.
	lease *simLease
}

func newFiller(w *world) *filler {
	f := &filler{w: w, clients: [2]*simClient{w.addClient(), w.addClient()}}
	f.begin()
	w.repeat(fillPause, f.act)
	return f
}

// requests returns how many were sent. f may be nil.
func (f *filler) requests() int {
	if f == nil {
		return 0
	}
	return f.sent
}

// begin starts a fill. Most append to the keyspace, and the others go over the live and dead keys of
// an earlier one.
func (f *filler) begin() {
	rng := f.w.rng
	if f.prefix = f.prefixes; f.prefix > 0 && rng.IntN(3) == 0 {
		f.prefix = rng.IntN(f.prefixes)
	} else {
		f.prefixes++
	}
	f.order, f.written = rng.Perm(fillKeys-rng.IntN(fillKeys*3/4)), 0
	f.lease, f.server, f.reads = nil, nil, nil
	if rng.IntN(6) > 0 {
		slices.Sort(f.order)
	}
	if rng.IntN(5) == 0 {
		slices.Reverse(f.order)
	}
	if rng.IntN(2) == 0 {
		f.lease = f.w.living()
	}
}

func (f *filler) key(i int) []byte { return fmt.Appendf(nil, "l%02d/%02d", f.prefix, max(i, 0)) }

// recentKey is at or beside one of the last keys that were written.
func (f *filler) recentKey() []byte {
	return f.key(f.order[max(f.written-1-f.w.rng.IntN(8), 0)] + f.w.rng.IntN(3) - 1)
}

// span is the fill's prefix, or a part of it.
func (f *filler) span() (start, end []byte) {
	switch start, end = f.key(0), f.key(fillKeys+1); f.w.rng.IntN(5) {
	case 0, 1:
		start = f.recentKey()
	case 2:
		end = append(f.recentKey(), 0)
	case 3:
		start = f.key(f.w.rng.IntN(len(f.order)))
	}
	return start, end
}

func (f *filler) act() {
	w := f.w
	c := f.clients[w.rng.IntN(len(f.clients))]
	if c.op != nil && w.stats.Steps-c.started > w.opt.Patience {
		c.giveUp()
		f.server = nil
	}
	if c.op != nil || f.sent >= fillRequests || w.restsUntil > w.time.now || w.sequencer() == nil {
		return
	}
	op := &history.Op{Client: c.id}
	switch n := w.rng.IntN(100); {
	case n < 2 && w.stats.Splits < w.opt.Splits:
		c.splitAt(f.recentKey)
		return
	case n < 4:
		op.Delete = &pb.DeleteRangeRequest{PrevKv: w.rng.IntN(4) == 0}
		op.Delete.Key, op.Delete.RangeEnd = f.span()
	case n < 40:
		op.Txn = f.write(c)
	case n < 80:
		op.Txn = f.pages()
	default:
		if op.Range = f.read(); w.rng.IntN(5) == 0 {
			op.Range.Revision = max(1, w.lastAnswered-w.rng.Int64N(20))
		}
	}
	if f.server == nil || !f.server.up() || f.server.proxy != nil {
		f.server = w.pickServer()
	}
	c.server = f.server
	f.sent++
	c.begin(op)
}

// write puts the next keys, and may read them in the same transaction.
func (f *filler) write(c *simClient) *pb.TxnRequest {
	if f.written == len(f.order) {
		f.w.stats.Sightings[finishedFill]++
		f.begin()
	}
	txn := &pb.TxnRequest{}
	for range min(1+f.w.rng.IntN(8), len(f.order)-f.written) {
		key, lease := f.key(f.order[f.written]), int64(0)
		if l := f.lease; l != nil && !l.over && !l.revoked {
			lease, l.keys = l.id, append(l.keys, keySpan(key))
		}
		txn.Success = append(txn.Success, putRequest(key, c.value(), lease))
		f.written++
	}
	if f.w.rng.IntN(4) == 0 {
		txn.Success = append(txn.Success, rangeRequest(f.read()))
	}
	return txn
}

// pages reads a page from each of the last keys on, so that one begins at every edge of a run or step.
func (f *filler) pages() *pb.TxnRequest {
	txn := &pb.TxnRequest{Success: []*pb.RequestOp{rangeRequest(f.read())}}
	for _, i := range f.order[max(f.written-pagedKeys, 0):f.written] {
		end := f.key(fillKeys + f.w.rng.IntN(3))
		txn.Success = append(txn.Success, rangeRequest(&pb.RangeRequest{Key: f.key(i), RangeEnd: end, Limit: 1, CountOnly: f.w.rng.IntN(2) == 0}))
	}
	return txn
}

func rangeRequest(r *pb.RangeRequest) *pb.RequestOp {
	return &pb.RequestOp{Request: &pb.RequestOp_RequestRange{RequestRange: r}}
}

func (f *filler) read() *pb.RangeRequest {
	rng := f.w.rng
	r := &pb.RangeRequest{Limit: rng.Int64N(5), CountOnly: rng.IntN(5) == 0, KeysOnly: rng.IntN(3) == 0}
	if n := len(f.reads); n > 0 && rng.IntN(2) == 0 {
		again := f.reads[n-1-rng.IntN(min(n, 4))]
		r.Key, r.RangeEnd = again[0], again[1]
	} else {
		r.Key, r.RangeEnd = f.span()
		f.reads = append(f.reads, [2][]byte{r.Key, r.RangeEnd})
	}
	return r
}
