package simulation

import (
	"fmt"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// wideWorld has many ranges on three nodes that are a round trip of 10 ms apart.
type wideWorld struct {
	*world
	t      *testing.T
	ranges int
	// stopped ends the clients. slowest is the longest time that a request of theirs took.
	stopped bool
	slowest time.Duration
}

func wideKey(rangeIndex int, name string) string { return fmt.Sprintf("k%04d%s", rangeIndex, name) }

func newWideWorld(t *testing.T, ranges int) *wideWorld {
	opt := Options{Seed: 1, Nodes: 3, Shards: 1, IdleTicks: 10_000}
	for i := 1; i < ranges; i++ {
		opt.Boundaries = append(opt.Boundaries, []byte(wideKey(i, "")))
	}
	w := &wideWorld{world: quiet(t, opt), t: t, ranges: ranges}
	w.net.opt.MinDelay, w.net.opt.MaxDelay = roundTrip/2, roundTrip/2
	w.awaitVersion(t)
	w.placeSequencer(t, w.nodes[0])
	w.ask(t, w.nodes[0], w.putEverywhere())
	return w
}

func (w *wideWorld) putEverywhere() *mvcc.Request {
	txn := &pb.TxnRequest{}
	for i := range w.ranges {
		txn.Success = append(txn.Success, putOp(wideKey(i, "/key")))
	}
	return &mvcc.Request{Txn: txn}
}

func deleteFrom(rangeIndex int) *mvcc.Request {
	return &mvcc.Request{DeleteRange: &pb.DeleteRangeRequest{Key: []byte(wideKey(rangeIndex, "")), RangeEnd: []byte("l")}}
}

func (w *wideWorld) anyKey() string { return wideKey(w.rng.IntN(w.ranges), "/key") }

// client sends one request after the other, and counts the answers.
func (w *wideWorld) client(n *simNode, next func() *mvcc.Request) (answers *int) {
	answers = new(int)
	var send func()
	send = func() {
		began := w.time.now
		n.core.Router.Start(next(), inline, func(_ *mvcc.Result, err error) {
			w.failedIf(err)
			w.slowest = max(w.slowest, w.time.now-began)
			if *answers++; !w.stopped {
				w.time.after(time.Millisecond, send)
			}
		})
	}
	send()
	return answers
}

// startWriters has each node put keys, and pairs of keys, that the wide writes also write.
func (w *wideWorld) startWriters() {
	for _, n := range w.nodes {
		w.client(n, func() *mvcc.Request { return putOf(w.anyKey(), 0) })
		w.client(n, func() *mvcc.Request {
			i := w.rng.IntN(w.ranges / 2)
			return &mvcc.Request{Txn: &pb.TxnRequest{Success: []*pb.RequestOp{putOp(wideKey(i, "/key")), putOp(wideKey(w.ranges-1-i, "/key"))}}}
		})
	}
	w.pass(w.t, 5*roundTrip)
}

// commitWideWrites has two nodes that lead no range send a transaction and a delete over all ranges.
func (w *wideWorld) commitWideWrites() {
	txn, deletion := w.nodes[1].request(w.putEverywhere()), w.nodes[2].request(deleteFrom(0))
	took := w.until(w.t, 2*electionTimeout, "the wide writes", func() bool { return txn.ended && deletion.ended })
	must(w.t, txn.err)
	must(w.t, deletion.err)
	w.t.Logf("the wide writes took %v, and the slowest other request so far %v", took, w.slowest)
	if deleted := deletion.res.DeleteRange.Deleted; deleted < int64(w.ranges) {
		w.t.Errorf("%d keys were deleted", deleted)
	}
}

func TestWideWritesCommitBesideWriters(t *testing.T) {
	t.Parallel()
	w := newWideWorld(t, 250)
	w.startWriters()
	w.commitWideWrites()
}

// Wide writes that begin at different ranges meet each other, and narrow ones, in every order. A deadlock
// would last until an owner is aborted for its silence.
func TestWideAndNarrowWritesNeverDeadlock(t *testing.T) {
	t.Parallel()
	w := newWideWorld(t, 24)
	w.net.opt.MinDelay = time.Millisecond
	w.startWriters()
	var answers []*int
	for i, n := range w.nodes {
		answers = append(answers, w.client(n, func() *mvcc.Request {
			req := w.putEverywhere()
			req.Txn.Success = req.Txn.Success[i:]
			return req
		}))
	}
	w.pass(t, 4*electionTimeout)
	w.stopped = true
	w.pass(t, electionTimeout)
	t.Logf("%d, %d and %d wide writes; the slowest request took %v", *answers[0], *answers[1], *answers[2], w.slowest)
	if least := min(*answers[0], *answers[1], *answers[2]); w.slowest > electionTimeout || least < 4 {
		t.Errorf("a request took %v, and a node committed %d wide writes", w.slowest, least)
	}
}

// reshape keeps splitting the even ranges and merging the odd ones, several at a time, and counts both.
func (w *wideWorld) reshape() (splits, merges *int) {
	splits, merges = new(int), new(int)
	n, next := w.nodes[0], 0
	var step func()
	step = func() {
		if w.stopped {
			return
		}
		next++
		startSplit(n.core.Router, n.core.Client, []byte(wideKey(w.rng.IntN(w.ranges/2), fmt.Sprint("/", next))), func(res *placementpb.SplitResult, err error) {
			if err == nil && !res.Refused {
				*splits++
			}
		})
		if right := w.ranges - 2*next + 1; next%4 == 0 && right > w.ranges/2+1 {
			w.merge(wideKey(right-1, ""), wideKey(right, ""), merges)
		}
		w.time.after(roundTrip/2, step)
	}
	step()
	return splits, merges
}

// merge requests the merge of the ranges of two keys, and counts it once the first node knows of it.
func (w *wideWorld) merge(left, right string, merges *int) {
	router := w.nodes[0].core.Router
	id := func(key string) uint64 { return router.Directory().Lookup([]byte(key)).RangeId }
	w.nodes[0].askMerge(id(left), id(right))
	var look func()
	look = func() {
		if id(left) == id(right) {
			*merges++
		} else if !w.stopped {
			w.time.after(roundTrip, look)
		}
	}
	look()
}

func TestWideWritesCommitBesideSplitsAndMerges(t *testing.T) {
	t.Parallel()
	ranges := 1000
	if testing.Short() {
		ranges = 100
	}
	w := newWideWorld(t, ranges)
	w.startWriters()
	splits, merges := w.reshape()
	goOn := func(what string) {
		split, merged := *splits, *merges
		w.until(t, 2*electionTimeout, what, func() bool { return *splits > split && *merges > merged })
	}
	goOn("the first splits and merges")
	w.commitWideWrites()
	goOn("splits and merges after the wide writes")
	t.Logf("%d splits and %d merges", *splits, *merges)
}

// The deferral of a write whose node has died ends by itself, and touches no other span.
func TestDeferralHoldsBackSplitsAndMergesForAWhile(t *testing.T) {
	t.Parallel()
	w := newWideWorld(t, 8)
	w.nodes[1].core.Client.Send(&placementpb.ToSequencer{Body: &placementpb.ToSequencer_Deferral{Deferral: &placementpb.Deferral{
		Id: 1, Start: []byte(wideKey(2, "")), End: []byte(wideKey(5, "")),
	}}})
	w.pass(t, roundTrip)
	var merges int
	var split bool
	w.merge(wideKey(1, ""), wideKey(2, ""), &merges)
	startSplit(w.nodes[2].core.Router, w.nodes[2].core.Client, []byte(wideKey(4, "/")), func(*placementpb.SplitResult, error) { split = true })
	w.split(t, wideKey(5, "/"))
	if w.pass(t, 2*electionTimeout); split || merges > 0 {
		t.Fatalf("during the deferral: split %t, %d merges", split, merges)
	}
	w.until(t, 4*electionTimeout, "the split and the merge", func() bool { return split && merges > 0 })
}
