package simulation

import (
	"errors"
	"fmt"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/placement/client"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proxy/router"
	"github.com/hawser-kv/hawser/proxy/standby"
	"github.com/hawser-kv/hawser/tests/support/history"
)

const keyCount = 24

func keyAt(i int) []byte { return fmt.Appendf(nil, "k%02d", i) }

// simClient is a client with one request in flight and a few watches. The first
// client's first watch is the truth.
type simClient struct {
	w   *world
	id  int
	seq int
	op  *history.Op
	// login, unless empty, is its user whatever its id.
	login string
	// as is as whom it asks.
	as asking
	// server takes all its requests. nil: any does.
	server *simNode
	// node that has the request, and its life then.
	node *simNode
	life int
	// mode is that of the node's gate when the request began. Requests pass it in any mode.
	mode standby.Mode
	// leave gives the request up.
	leave   func()
	started int // step in which op began
	began   time.Duration
	// floor is what sequencers had stated when op began.
	floor int64
	// requests has the last mod revision seen of each key.
	requests history.Requests
	watches  []*simWatch
	stale    []staleRead // planted
}

func newClient(w *world, id int) *simClient {
	c := &simClient{w: w, id: id}
	c.requests = history.Requests{Rand: w.rng, Key: c.key, Span: c.span, Value: c.value, Known: map[string]int64{}, MaxLimit: 4}
	if id == 0 {
		c.watches = append(c.watches, &simWatch{c: c, truth: true, Watch: &history.Watch{
			Name: "truth", Start: "\x00", End: "\x00", From: 2}, next: 2, over: w.opt.Follow})
	}
	return c
}

// act does one thing that clients do.
func (c *simClient) act() {
	w := c.w
	switch n := w.rng.IntN(100); {
	case w.following != nil && !w.following.started:
		if n == 0 {
			c.split()
		}
	case n < 25:
		c.take()
	case c.op != nil && w.opt.FaultPace > 0 && w.rng.IntN(8) > 0:
		// The calls below would otherwise crowd out the requests, since each causes steps in which more begin.
	case n < 29:
		c.watch()
	case n < 31 && len(c.watches) > 0:
		c.watches[w.rng.IntN(len(c.watches))].progress()
	case n < 32 && w.splitIsDue():
		c.split()
	case n < 33, n >= 43 && n < 43+w.opt.mix.extraCompactions:
		c.compact()
	case n < 38 && w.opt.Leases:
		c.lease()
	case n < 40 && w.opt.Auth:
		w.changeAuthority()
	case (n == 42 || n >= 60 && n < 60+w.opt.mix.extraMerges) && w.opt.Merges:
		w.merger.ask()
	case n >= 96 && c.op == nil:
		c.burst()
	case c.op == nil:
		c.request()
	case w.stats.Steps-c.started > w.opt.Patience && n >= 40 && n < 42 && (w.outage == nil || !w.outage.live.covers(c)):
		c.giveUp()
	}
}

// splitIsDue spreads the splits of a world over its answers.
func (w *world) splitIsDue() bool {
	return w.stats.Splits < w.opt.Splits && w.stats.Splits*w.opt.Answers <= w.opt.Splits*w.stats.Answered
}

func (c *simClient) giveUp() {
	c.leave()
	c.w.left++
	c.end(history.Unknown, nil, errors.New("the client left"))
}

func (c *simClient) value() []byte {
	c.seq++
	return c.w.enlarge(fmt.Appendf(nil, "c%d-%d", c.id, c.seq))
}

func (c *simClient) key() []byte { return c.w.keyChooser.key() }

func (c *simClient) span() (start, end []byte) { return c.w.keyChooser.span() }

// burst has all idle clients write neighbouring keys through one server, mostly two that are far apart. Their
// transactions then reach the sequencer together, and can share a meta entry (R7).
func (c *simClient) burst() {
	w := c.w
	server, first := w.pickServer(), w.rng.IntN(w.keys())
	for i, other := range w.clients[:w.opt.Clients] {
		if other.op != nil || other.server != nil {
			continue
		}
		op := &history.Op{Client: other.id, Txn: &pb.TxnRequest{}}
		for half := range min(1+w.rng.IntN(5), 2, w.keys()) {
			put := &pb.PutRequest{Key: keyAt((first + i + half*w.keys()/2) % w.keys()), Value: other.value()}
			op.Txn.Success = append(op.Txn.Success, &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: put}})
		}
		if other.user() == "" {
			w.attach(op)
		}
		other.server = server
		other.begin(op)
		other.server = nil
	}
}

func (c *simClient) begin(op *history.Op) {
	w := c.w
	op.Call, w.lastRequest = w.tick(), w.time.now
	c.op, c.started, c.began, c.floor = op, w.stats.Steps, w.time.now, w.auditor.floor()
	n := c.server
	if n == nil {
		n = w.pickServer()
	}
	if n == nil {
		c.op = nil
		return
	}
	c.node, c.life, c.mode = n, n.life, n.front().Standby.State().Mode
	req := &mvcc.Request{Put: op.Put, DeleteRange: op.Delete, Txn: op.Txn, Range: op.Range}
	if err := mvcc.CheckRequest(req, mvcc.Limits{MaxTxnOps: 128}); err != nil {
		w.fail = fmt.Errorf("%v: %w", op, err)
		return
	}
	c.leave, c.as = func() {}, w.authority.begin(c.user())
	w.sightings.requested(c)
	w.auditor.requested(n)
	c.send(op, req)
}

func (c *simClient) answered(res *mvcc.Result, err error) {
	if err == nil && !res.Changes() && (c.mode == standby.Loading || c.node.front().Standby.CompleteAt(res.Response().GetHeader().GetRevision()) != nil) {
		err = standby.ErrLoading
	}
	if err != nil {
		c.w.stats.Writes.refused(err)
		outcome := history.Unknown
		for _, e := range []error{mvcc.ErrCompacted, mvcc.ErrFutureRev, mvcc.ErrKeyNotFound, mvcc.ErrLeaseNotFound, router.ErrNoSpace, router.ErrTooManyRequests,
			router.ErrReadOnly, standby.ErrLoading} {
			if errors.Is(err, e) {
				outcome = history.Refused
			}
		}
		if errors.Is(err, router.ErrReadOnly) {
			c.w.stats.Following[writeWhileFollowing]++
		}
		c.end(outcome, nil, err)
		return
	}
	if res.Changes() {
		c.w.following.followerWrote(c.op, max(res.Put.GetHeader().GetRevision(), res.DeleteRange.GetHeader().GetRevision(), res.Txn.GetHeader().GetRevision()))
	} else if c.w.following.copying() {
		c.w.stats.Following[readWhileFollowing]++
	}
	var answer proto.Message
	switch op := c.op; {
	case op.Put != nil:
		answer = res.Put
	case op.Delete != nil:
		answer = res.DeleteRange
	case op.Txn != nil:
		answer = res.Txn
	default:
		answer = res.Range
		for _, kv := range res.Range.Kvs {
			c.requests.Known[string(kv.Key)] = kv.ModRevision
		}
	}
	// The server may share memory between answers.
	op := c.op
	c.end(history.OK, c.corruptAnswer(proto.Clone(answer)), nil)
	c.w.failedIf(checkFloor(op, res.Changes(), c.floor))
}

// end records the request in flight.
func (c *simClient) end(outcome history.Outcome, answer proto.Message, err error) {
	w, op := c.w, c.op
	c.op = nil
	op.Return, op.Outcome, op.Answer = w.tick(), outcome, answer
	if err != nil {
		op.Err = err.Error()
	}
	switch outcome {
	case history.OK:
		w.lastAnswered = max(w.lastAnswered, revisionOf(op))
		c.node.servedRequest(c, op)
		if w.stats.Answered++; c.node.proxy != nil {
			w.stats.Proxies.Answered++
		}
	case history.Refused:
		w.stats.Refused++
	default:
		w.stats.Unknown++
		if w.operator.removes(c.node) || c.mode != standby.Primary {
			w.left++ // its server leaves the cluster, or a gate would have held it during the promotion
		}
		// It may still be applied, at any time.
		op.Return = 1 << 62
	}
	w.noteAnswer(c.id, outcome, answer)
	w.run.Ops = append(w.run.Ops, op)
}

// serverGone ends what was under way on a node when it crashed.
func (c *simClient) serverGone(n *simNode) {
	if c.op != nil && c.node == n {
		c.end(history.Unknown, nil, errors.New("the server crashed"))
	}
	for _, wt := range c.watches {
		if wt.node == n {
			wt.conn, wt.node, wt.asks = nil, nil, false
		}
	}
}

func (c *simClient) split() { c.splitAt(c.key) }

func (c *simClient) splitAt(drawKey func() []byte) {
	w := c.w
	if n := w.pickServer(); n != nil {
		w.stats.Splits++
		answered, key := n.asks(), drawKey()
		done := func(res *placementpb.SplitResult, err error) {
			answered()
			w.sizer.splitAnswered(key, res, err)
		}
		if w.opt.Plant == ManualSplitAsAutomatic {
			n.front().Router.StartSplit(n.front().Client.SplitAutomatically, key, done)
			return
		}
		startSplit(n.front().Router, n.front().Client, key, done)
	}
}

// startSplit splits as an operator does. done gets a refusal as an answer without an error.
func startSplit(r *router.Router, c *client.Client, key []byte, done func(*placementpb.SplitResult, error)) {
	request := func(key []byte, done func(*placementpb.SplitResult, error)) func() {
		return c.Split(placementpb.Unchecked, key, done)
	}
	r.StartSplit(request, key, func(res *placementpb.SplitResult, err error) {
		if res.GetRefused() {
			err = nil
		}
		done(res, err)
	})
}

// compact forgets what the truth has seen, but for the last few revisions.
func (c *simClient) compact() {
	kept := c.w.opt.mix.keptRevisions
	c.compactAt(c.lastRevision() - kept - c.w.rng.Int64N(2*kept))
}

// compactAll forgets all history that the truth has seen.
func (c *simClient) compactAll() { c.compactAt(c.lastRevision()) }

func (c *simClient) compactAt(rev int64) {
	w := c.w
	if n := w.pickServer(); n != nil && rev > 1 {
		w.stats.Compactions++
		answered := n.asks()
		n.front().Router.StartCompact(&placementpb.CompactRequest{Permit: placementpb.Unchecked, Revision: rev}, func(err error) {
			if answered(); err == nil || errors.Is(err, mvcc.ErrCompacted) {
				w.sightings.compacted()
			}
		})
	}
}

// lastRevision is the last that the truth has got.
func (c *simClient) lastRevision() int64 { return c.w.clients[0].watches[0].next - 1 }
