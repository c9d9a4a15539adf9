package node

import (
	"cmp"
	"fmt"
	"time"

	"github.com/hawser-kv/hawser/cmd/node/internal/flow"
	"github.com/hawser-kv/hawser/internal/deposit"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/range/replica"
)

var errLinkFull = fmt.Errorf("%w: the leader's network link is full", replica.ErrTooManyRequests)

// flowControl passes writes and deposits through the node's flow.Controller while its link is congested.
type flowControl struct {
	*flow.Controller
	congested func() bool
}

// newFlowControl may be called before the node has its ranges.
func newFlowControl(c *Core) flowControl {
	limits := c.cfg.Limits
	limits.EnsureDefaults()
	// A write waits for two election timeouts, because a coordinator waits for a deposit for three. It also
	// leaves most of its request's timeout for its copies and its answer, which cross the same link.
	timeout := cmp.Or(c.cfg.electionTimeout(), time.Second)
	maxWait := min(2*timeout, c.cfg.Router.RequestTimeout/5*2)
	cfg := flow.Config{
		Congested: func() bool { return false },
		Followers: func(rangeID uint64) ([]*rangepb.Replica, uint64) {
			return followersOf(c.Ranges.Readers, c.NodeID, rangeID)
		},
		MaxDelay: timeout, MaxWait: maxWait, MaxBytes: limits.MaxQueuedBytes,
	}
	if c.peers != nil && c.peers.Congested != nil {
		cfg.Congested, cfg.Delay = c.peers.Congested, c.peers.SendDelay
	}
	return flowControl{flow.New(cfg), cfg.Congested}
}

// followersOf is flow.Config.Followers for the node self.
func followersOf(readers *replica.Readers, self, rangeID uint64) (replicas []*rangepb.Replica, epoch uint64) {
	if readers.LedIn(rangeID) == 0 {
		return nil, 0
	}
	desc := readers.Known(rangeID)
	for _, r := range desc.GetReplicas() {
		if r.NodeId != self {
			replicas = append(replicas, r)
		}
	}
	return replicas, desc.GetEpoch()
}

// admitWrite is host.Config.AdmitWrite. An urgent write is never held.
func (f flowControl) admitWrite(rangeID uint64, w *replica.Write, post func(uint64, *replica.Write)) {
	class := w.Req.Class()
	if !f.congested() || class.Priority == mvcc.Urgent {
		post(rangeID, w)
		return
	}
	var age time.Duration
	if w.Req.Stopwatch != nil {
		age = time.Duration(w.Req.Stopwatch.Milliseconds()) * time.Millisecond
	}
	f.Admit(flow.Write{
		RangeID: rangeID, Epoch: w.Epoch, Bytes: int(class.Bytes), Age: age,
		Proceed: func() { post(rangeID, w) }, Reject: func() { w.Refuse(errLinkFull) },
	})
}

// admitDeposit calls post when a deposit may go to its range, or refuses it.
func (f flowControl) admitDeposit(rangeID uint64, r *deposit.Request, post func()) {
	if !f.congested() {
		post()
		return
	}
	f.Admit(flow.Write{RangeID: rangeID, Bytes: len(r.Effects), Proceed: post, Reject: func() { r.Refuse(deposit.ErrLinkFull) }})
}
