package follow

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proxy/router"
)

// IngestTimeout bounds the wait for one request to the sequencer, and for one read.
const IngestTimeout = 15 * time.Second

// The pause before a request is repeated doubles between these bounds.
const (
	minPause = time.Millisecond
	maxPause = 50 * time.Millisecond
)

// Errors of Cluster and Writer. Each proves that the request had no effect, except as Change says.
var (
	ErrConflict     = errors.New("the follow state has changed meanwhile")
	ErrNotEmpty     = errors.New("the cluster is not empty: it has been written to, or has leases")
	ErrIncomplete   = errors.New("the cluster has loaded only a part of its source")
	ErrInvalidBatch = errors.New("invalid follow request")
	ErrDeposed      = errors.New("another task follows the source, or following has ended")
	ErrDiverged     = errors.New("the source's history does not continue this cluster's")
)

// errStale means that the ranges have changed since an ingest was divided among them.
var errStale = errors.New("the ranges have changed")

// Sequencer is the node's session with the sequencer: *client.Client.
type Sequencer interface {
	Follow(*placementpb.FollowRequest, func(*placementpb.FollowResult, error)) (withdraw func())
	NewOwner() *placementpb.TxnID
}

// ClusterConfig is what a Cluster needs of its node. All fields but the last are required.
type ClusterConfig struct {
	Sequencer Sequencer
	Router    *router.Router
	// LowSpace reports whether the node's disk is too full for puts.
	LowSpace func() bool
	// BatchChanges bounds the changes in an entry of several revisions. 0 means 4,096.
	BatchChanges int
}

// Cluster is a node's access to the follow state, which says whether clients may write (R14). It knows nothing of the
// source, and is safe for concurrent use. Its calls repeat a request for up to IngestTimeout, also through failovers.
// After context.DeadlineExceeded or context.Canceled the request may still take effect.
type Cluster struct {
	cfg   ClusterConfig
	state atomic.Pointer[placementpb.FollowState]
	// maxWeight is mvcc.MaxEffectsBytes, except in tests.
	maxWeight int64
	waiters   waiters
}

// ClusterStatus is the cluster's state at one moment. State is nil if it never followed and was never fenced.
type ClusterStatus struct {
	State               *placementpb.FollowState
	Revision, Compacted int64
}

// NewCluster returns a Cluster whose state is nil until a cut brings one.
func NewCluster(cfg ClusterConfig) *Cluster {
	cfg.BatchChanges = cmp.Or(cfg.BatchChanges, batchChanges)
	return &Cluster{cfg: cfg, maxWeight: mvcc.MaxEffectsBytes}
}

// Cut takes the next cut of the node's subscription.
func (c *Cluster) Cut(cut *placementpb.Cut) {
	if cut.Follow == nil || cut.Follow.Version < c.State().GetVersion() {
		return
	}
	c.state.Store(cut.Follow)
	c.waiters.notify()
}

// State returns this node's copy of the state, which may be nil. It is immutable.
func (c *Cluster) State() *placementpb.FollowState { return c.state.Load() }

// Notify has the signal notified after each change of the copy.
func (c *Cluster) Notify(s *background.Signal) { c.waiters.add(s) }

// Read returns the current status. It is linearizable.
func (c *Cluster) Read(t *background.Task) (ClusterStatus, error) {
	res, err := c.ask(t, &placementpb.FollowRequest{})
	return statusOf(res), err
}

// Change replaces the state, if that still has next.Version. After entering a read-only mode, the
// status has the final revision. With ErrConflict it has the current state; if an answer was lost, that
// state may be a later change of this one.
func (c *Cluster) Change(t *background.Task, next *placementpb.FollowState) (ClusterStatus, error) {
	return c.change(t, &placementpb.FollowChange{State: proto.CloneOf(next)})
}

// Promote is Change to the mode NONE. A bump above 0 is added to the revision, which is then compacted.
func (c *Cluster) Promote(t *background.Task, next *placementpb.FollowState, bump int64) (ClusterStatus, error) {
	if next = proto.CloneOf(next); next != nil {
		next.Mode = placementpb.FollowMode_FOLLOW_MODE_NONE
	}
	return c.change(t, &placementpb.FollowChange{State: next, Bump: bump})
}

// TakeOver is Change that also deposes the former writer, and returns the new one.
func (c *Cluster) TakeOver(t *background.Task, state *placementpb.FollowState) (*Writer, ClusterStatus, error) {
	status, err := c.change(t, &placementpb.FollowChange{State: proto.CloneOf(state), TakeOver: true})
	if err != nil {
		return nil, status, err
	}
	w := &Writer{cluster: c, token: status.State.Writer}
	w.revision.Store(status.Revision)
	return w, status, nil
}

func (c *Cluster) change(t *background.Task, change *placementpb.FollowChange) (ClusterStatus, error) {
	if change.State == nil {
		return ClusterStatus{}, ErrInvalidBatch
	}
	id := c.cfg.Sequencer.NewOwner()
	change.State.ChangeId = fmt.Appendf(nil, "%x.%x.%x", id.NodeId, id.Session, id.Number)
	res, err := c.ask(t, &placementpb.FollowRequest{Change: change})
	return statusOf(res), err
}

// View reads spans, which ascend, at the current revision. eval may run again, and must not wait. After
// an error it may still be running.
func (c *Cluster) View(t *background.Task, spans []mvcc.Access, eval func(revision int64, v mvcc.View) error) error {
	_, err := read(t, c.cfg.Router, spans, func(p router.Point, v mvcc.View) (struct{}, error) { return struct{}{}, eval(p.Revision, v) })
	return err
}

// read returns what eval makes of a linearizable view.
func read[T any](t *background.Task, r *router.Router, spans []mvcc.Access, eval func(router.Point, mvcc.View) (T, error)) (T, error) {
	return background.Await(t, IngestTimeout, func(done func(T, error)) func() {
		var result T
		return r.StartView(spans, t.Group().Exec, func(p router.Point, v mvcc.View) (err error) {
			result, err = eval(p, v)
			return err
		}, func(err error) { done(result, err) })
	})
}

func statusOf(res *placementpb.FollowResult) ClusterStatus {
	return ClusterStatus{State: res.GetState(), Revision: res.GetRevision(), Compacted: res.GetCompacted()}
}

// ask returns the sequencer's answer, also with the error that a rejection stands for.
func (c *Cluster) ask(t *background.Task, r *placementpb.FollowRequest) (*placementpb.FollowResult, error) {
	res, err := repeat(t, func(done func(*placementpb.FollowResult, error)) func() { return c.cfg.Sequencer.Follow(r, done) })
	if err != nil || !res.Refused {
		return res, err
	}
	switch res.Reason {
	case placementpb.RefusalReason_REFUSAL_REASON_FOLLOW_CONFLICT:
		if r.Ingest != nil {
			return res, ErrDeposed
		}
		return res, ErrConflict
	case placementpb.RefusalReason_REFUSAL_REASON_NOT_EMPTY:
		return res, ErrNotEmpty
	case placementpb.RefusalReason_REFUSAL_REASON_INCOMPLETE:
		return res, ErrIncomplete
	case placementpb.RefusalReason_REFUSAL_REASON_STALE_EPOCH:
		return res, errStale
	case placementpb.RefusalReason_REFUSAL_REASON_NO_SPACE:
		return res, router.ErrNoSpace
	case placementpb.RefusalReason_REFUSAL_REASON_FUTURE_REVISION:
		return res, mvcc.ErrFutureRev
	}
	return res, ErrInvalidBatch
}

// answer is the sequencer's to any request.
type answer interface {
	GetReason() placementpb.RefusalReason
}

// repeat sends a request until the sequencer judges it.
func repeat[T answer](t *background.Task, send func(done func(T, error)) (withdraw func())) (none T, _ error) {
	for retry := newRetry(t); ; {
		res, err := background.Await(t, retry.left(), send)
		if reason := res.GetReason(); err != nil ||
			reason != placementpb.RefusalReason_REFUSAL_REASON_BUSY && reason != placementpb.RefusalReason_REFUSAL_REASON_NOT_SERVING {
			return res, err
		}
		if err := retry.pause(); err != nil {
			return none, err
		}
	}
}

// retry paces attempts that share one IngestTimeout.
type retry struct {
	task *background.Task
	left func() time.Duration
	next time.Duration
}

func newRetry(t *background.Task) *retry {
	return &retry{task: t, left: t.Countdown(IngestTimeout), next: minPause}
}

// pause waits before the next attempt, or says why there is none.
func (r *retry) pause() error {
	if r.left() <= r.next {
		return context.DeadlineExceeded
	}
	if !r.task.Sleep(r.next) {
		return context.Canceled
	}
	r.next = background.NextPause(r.next, minPause, maxPause)
	return nil
}
