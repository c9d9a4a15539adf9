package follow

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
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
	ErrConflict = errors.New("the follow state has changed meanwhile")
	ErrNotEmpty = refuse("this cluster is not empty: only a cluster that has no leases and was never written to can follow. " +
		"If the source was promoted in its place, run `hawser follow fence` here first")
	ErrIncomplete   = refuse("this copy is incomplete, because its load has not finished; a load that has its snapshot needs no source, so wait for that one")
	ErrInvalidBatch = invalid("invalid follow request")
	ErrDeposed      = errors.New("another task follows the source, or following has ended")
	ErrDiverged     = errors.New("the source's history does not continue this cluster's")
)

// errStale means that the ranges have changed since an ingest was divided among them.
var errStale = errors.New("the ranges have changed")

// Sequencer is the node's session with the sequencer: *client.Client.
type Sequencer interface {
	Follow(*placementpb.FollowRequest, func(*placementpb.FollowResult, error)) (withdraw func())
	NewOwner() *placementpb.TxnID
	ChangeAuth(user string, change *placementpb.AuthChange, done func(*placementpb.AuthResult, error)) (withdraw func())
	GrantLease(user string, tenant uint64, lease, ttl int64, done func(*placementpb.LeaseAnswer, error)) (withdraw func())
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
	cfg ClusterConfig
	// tenant, unless 0, is the one whose state this is (R19). It takes no ingests.
	tenant uint64
	state  atomic.Pointer[placementpb.FollowState]
	// maxWeight is mvcc.MaxEffectsBytes, except in tests.
	maxWeight int64
	// changed wakes the follower task after each change of the copy.
	changed background.Signal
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
	c.changed.Notify()
}

// State returns this node's copy of the state, which may be nil. It is immutable.
func (c *Cluster) State() *placementpb.FollowState { return c.state.Load() }

// Read returns the current state and revisions. It is linearizable. The state is nil if the cluster never followed and
// was never fenced.
func (c *Cluster) Read(t *background.Task) (*placementpb.FollowResult, error) {
	return c.ask(t, &placementpb.FollowRequest{})
}

// Change replaces the state, if that still has next.Version. After entering a read-only mode, the
// status has the final revision. With ErrConflict it has the current state; if an answer was lost, that
// state may be a later change of this one. A bump above 0 is for a change to the mode NONE. It is added to the
// revision, which is then compacted.
func (c *Cluster) Change(t *background.Task, next *placementpb.FollowState, bump int64) (*placementpb.FollowResult, error) {
	return c.change(t, &placementpb.FollowChange{State: proto.CloneOf(next), Bump: bump})
}

// TakeOver is Change that also deposes the former writer, and returns the new one.
func (c *Cluster) TakeOver(t *background.Task, state *placementpb.FollowState) (*Writer, *placementpb.FollowResult, error) {
	status, err := c.change(t, &placementpb.FollowChange{State: proto.CloneOf(state), TakeOver: true})
	if err != nil {
		return nil, status, err
	}
	w := &Writer{cluster: c, token: status.State.Writer}
	w.revision.Store(status.Revision)
	return w, status, nil
}

func (c *Cluster) change(t *background.Task, change *placementpb.FollowChange) (*placementpb.FollowResult, error) {
	if change.State == nil {
		return nil, ErrInvalidBatch
	}
	id := c.cfg.Sequencer.NewOwner()
	change.State.ChangeId = fmt.Appendf(nil, "%x.%x.%x", id.NodeId, id.Session, id.Number)
	return c.ask(t, &placementpb.FollowRequest{Change: change})
}

// readRange reads keys without a check of permissions.
func (c *Cluster) readRange(t *background.Task, r *pb.RangeRequest) (*pb.RangeResponse, error) {
	res, err := run(t, c.cfg.Router, &mvcc.Request{Range: r, Permit: placementpb.Unchecked})
	if err != nil {
		return nil, err
	}
	return res.Range, nil
}

// run waits for the result of a request.
func run(t *background.Task, r *router.Router, req *mvcc.Request) (*mvcc.Result, error) {
	return background.Await(t, IngestTimeout, func(done func(*mvcc.Result, error)) func() { return r.Start(req, t.Group().Exec, done) })
}

// compact raises floors without a check of permissions. It accepts that none rises.
func compact(t *background.Task, r *router.Router, request *placementpb.CompactRequest) error {
	request.Permit = placementpb.Unchecked
	err := background.AwaitErr(t, IngestTimeout, func(done func(error)) func() { return r.StartCompact(request, done) })
	if errors.Is(err, mvcc.ErrCompacted) {
		return nil
	}
	return err
}

// rejections has the errors that the sequencer's reasons stand for. Any other is ErrInvalidBatch.
var rejections = map[placementpb.RefusalReason]error{
	placementpb.RefusalReason_REFUSAL_REASON_FOLLOW_CONFLICT: ErrConflict,
	placementpb.RefusalReason_REFUSAL_REASON_NOT_EMPTY:       ErrNotEmpty,
	placementpb.RefusalReason_REFUSAL_REASON_INCOMPLETE:      ErrIncomplete,
	placementpb.RefusalReason_REFUSAL_REASON_STALE_EPOCH:     errStale,
	placementpb.RefusalReason_REFUSAL_REASON_NO_SPACE:        router.ErrNoSpace,
	placementpb.RefusalReason_REFUSAL_REASON_FUTURE_REVISION: mvcc.ErrFutureRev,
}

// ask returns the sequencer's answer, also with the error that a rejection stands for.
func (c *Cluster) ask(t *background.Task, r *placementpb.FollowRequest) (*placementpb.FollowResult, error) {
	r.Tenant = c.tenant
	res, err := repeat(t, func(done func(*placementpb.FollowResult, error)) func() { return c.cfg.Sequencer.Follow(r, done) })
	switch {
	case err != nil || !res.Refused:
		return res, err
	case res.Reason == placementpb.RefusalReason_REFUSAL_REASON_FOLLOW_CONFLICT && r.Ingest != nil:
		return res, ErrDeposed
	}
	return res, cmp.Or(rejections[res.Reason], ErrInvalidBatch)
}

// answer is the sequencer's to any request.
type answer interface {
	GetReason() placementpb.RefusalReason
}

// repeat sends a request until the sequencer judges it.
func repeat[T answer](t *background.Task, send func(done func(T, error)) (withdraw func())) (res T, _ error) {
	err := keepTrying(t, func(left time.Duration) (again bool, err error) {
		res, err = background.Await(t, left, send)
		reason := res.GetReason()
		return reason == placementpb.RefusalReason_REFUSAL_REASON_BUSY || reason == placementpb.RefusalReason_REFUSAL_REASON_NOT_SERVING, err
	})
	return res, err
}

// keepTrying calls try for as long as that asks for it, with what is left of one IngestTimeout. When that has
// passed, it returns try's error or else context.DeadlineExceeded.
func keepTrying(t *background.Task, try func(left time.Duration) (again bool, _ error)) error {
	left := t.Countdown(IngestTimeout)
	for pause := minPause; ; pause = background.NextPause(pause, minPause, maxPause) {
		switch again, err := try(left()); {
		case !again:
			return err
		case left() <= pause:
			return cmp.Or(err, context.DeadlineExceeded)
		case !t.Sleep(pause):
			return context.Canceled
		}
	}
}
