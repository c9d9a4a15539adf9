package simulation

import (
	"fmt"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/mvcc"
)

const (
	// progressWithin is how long anything may take while a single link is cut.
	progressWithin = 2 * electionTimeout
	// progressPace is the mean pause between two requests of a client.
	progressPace = 300 * time.Millisecond
)

// activity is what clients of a node do.
type activity string

const (
	putting     activity = "put"
	transacting activity = "transaction"
	listing     activity = "list"
	watching    activity = "watch"
)

// stall is a violation of progress.
type stall struct {
	node int
	what activity
}

// progress checks that every node serves every range all the time.
type progress struct {
	w       *world
	stalls  map[stall]bool
	errors  []error
	slowest time.Duration
}

// checkProgress starts clients on every node: a writer for each of the keys, a transaction over
// all of them, and a list. After each write, every node's watch frontier must reach its revision.
func (w *world) checkProgress(keys ...string) *progress {
	p := &progress{w: w, stalls: map[stall]bool{}}
	for _, n := range w.nodes {
		txn := &pb.TxnRequest{}
		for _, key := range keys {
			p.repeat(n, putting, &mvcc.Request{Put: &pb.PutRequest{Key: fmt.Appendf(nil, "%s/put/%d", key, n.index)}})
			txn.Success = append(txn.Success, &pb.RequestOp{Request: &pb.RequestOp_RequestPut{
				RequestPut: &pb.PutRequest{Key: fmt.Appendf(nil, "%s/txn/%d", key, n.index)}}})
		}
		p.repeat(n, transacting, &mvcc.Request{Txn: txn})
		p.repeat(n, listing, &mvcc.Request{Range: &pb.RangeRequest{Key: []byte{0}, RangeEnd: []byte{0}}})
	}
	return p
}

func (p *progress) repeat(n *simNode, what activity, req *mvcc.Request) {
	w := p.w
	w.time.after(w.upTo(2*progressPace), func() {
		began := w.time.now
		answered := w.time.after(progressWithin, func() { p.stalls[stall{n.index, what}] = true })
		n.core.Router.Start(req, func(f func()) { f() }, func(res *mvcc.Result, err error) {
			answered()
			p.slowest = max(p.slowest, w.time.now-began)
			if err != nil {
				p.errors = append(p.errors, fmt.Errorf("%s on node %d: %w", what, n.index, err))
			} else if what == putting {
				p.expectEvent(res.Put.Header.Revision)
			}
			p.repeat(n, what, req)
		})
	})
}

func (p *progress) expectEvent(revision int64) {
	p.w.time.after(progressWithin, func() {
		for _, n := range p.w.nodes {
			if n.core.Frontier.Complete(nil, nil) < revision {
				p.stalls[stall{n.index, watching}] = true
			}
		}
	})
}
