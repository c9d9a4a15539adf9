package simulation

import (
	"fmt"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/tests/history"
)

const (
	// A filler sends at most fillRequests, with pauses of up to fillPause.
	fillRequests = 300
	fillPause    = 20 * time.Millisecond
	// A fill has up to fillKeys, under one of fillPrefixes.
	fillKeys, fillPrefixes = 64, 3
)

// filler writes keys in ascending, descending or random order, and between the writes reads pages
// and counts around the newest ones. Only such reads fill the caches that later writes must maintain.
type filler struct {
	w *world
	// There are two clients, so that one request which hangs does not end the fill.
	clients [2]*simClient
	sent    int

	prefix int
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

// begin starts a fill, perhaps over the live and dead keys of an earlier one.
func (f *filler) begin() {
	rng := f.w.rng
	f.prefix, f.order, f.written, f.lease = rng.IntN(fillPrefixes), rng.Perm(fillKeys-rng.IntN(fillKeys*3/4)), 0, nil
	if rng.IntN(4) > 0 {
		slices.Sort(f.order)
	}
	if rng.IntN(3) == 0 {
		slices.Reverse(f.order)
	}
	if rng.IntN(2) == 0 {
		f.lease = f.w.living()
	}
}

func (f *filler) key(i int) []byte { return fmt.Appendf(nil, "f%d/%02d", f.prefix, max(i, 0)) }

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
	if c.op != nil || f.sent >= fillRequests || w.restsUntil > w.time.now || w.sequencer() == nil {
		return
	}
	op := &history.Op{Client: c.id}
	switch n := w.rng.IntN(100); {
	case n < 2 && w.stats.Splits < w.opt.Splits:
		c.splitAt(f.recentKey)
		return
	case n < 7:
		op.Delete = &pb.DeleteRangeRequest{PrevKv: w.rng.IntN(4) == 0}
		op.Delete.Key, op.Delete.RangeEnd = f.span()
	case n < 40:
		op.Txn = f.write(c)
	default:
		if op.Range = f.read(); w.rng.IntN(5) == 0 {
			op.Range.Revision = max(1, w.lastAnswered-w.rng.Int64N(20))
		}
	}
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
		txn.Success = append(txn.Success, &pb.RequestOp{Request: &pb.RequestOp_RequestRange{RequestRange: f.read()}})
	}
	return txn
}

func (f *filler) read() *pb.RangeRequest {
	rng := f.w.rng
	r := &pb.RangeRequest{Limit: rng.Int64N(5), CountOnly: rng.IntN(5) == 0, KeysOnly: rng.IntN(3) == 0}
	r.Key, r.RangeEnd = f.span()
	return r
}
