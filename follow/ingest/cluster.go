// Package ingest writes another cluster's revisions into this one, and changes the follow state, which says whether
// clients may write (R14). It knows nothing of the source, and never applies part of a revision.
package ingest

import (
	"cmp"
	"errors"
	"fmt"
	"sync/atomic"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/follow/errkind"
	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proxy/router"
)

// Errors of Cluster and Writer. Each proves that the request had no effect, except as Change says.
var (
	ErrConflict = errors.New("the follow state has changed meanwhile")
	ErrNotEmpty = errkind.Refuse("this cluster is not empty: only a cluster that has no leases and was never written to can follow. " +
		"If the source was promoted in its place, run `hawser follow fence` here first")
	ErrIncomplete   = errkind.Refuse("this copy is incomplete, because its load has not finished; a load that has its snapshot needs no source, so wait for that one")
	ErrInvalidBatch = errkind.Invalid("invalid follow request")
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

// ClusterConfig is what a Cluster needs of its node. All fields but the last two are required.
type ClusterConfig struct {
	Sequencer Sequencer
	Router    *router.Router
	// LowSpace reports whether the node's disk is too full for puts.
	LowSpace func() bool
	// BatchChanges bounds the changes in an entry of several revisions. 0 means 4,096.
	BatchChanges int
	// Tenant, unless 0, selects the follow state of that tenant (R19), which takes no ingests.
	Tenant uint64
}

// Cluster is a node's access to the follow state, which says whether clients may write (R14). It knows nothing of the
// source, and is safe for concurrent use. Its calls repeat a request for up to Timeout, also through failovers.
// After context.DeadlineExceeded or context.Canceled the request may still take effect.
type Cluster struct {
	cfg   ClusterConfig
	state atomic.Pointer[placementpb.FollowState]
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

// Changed returns the signal that Cut notifies. It is for the follower task alone.
func (c *Cluster) Changed() *background.Signal { return &c.changed }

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

// Range reads keys without a check of permissions.
func (c *Cluster) Range(t *background.Task, r *pb.RangeRequest) (*pb.RangeResponse, error) {
	res, err := Run(t, c.cfg.Router, &mvcc.Request{Range: r, Permit: placementpb.Unchecked})
	if err != nil {
		return nil, err
	}
	return res.Range, nil
}

// Compact raises floors without a check of permissions. It accepts that none rises.
func (c *Cluster) Compact(t *background.Task, request *placementpb.CompactRequest) error {
	request.Permit = placementpb.Unchecked
	err := background.AwaitErr(t, Timeout, func(done func(error)) func() { return c.cfg.Router.StartCompact(request, done) })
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
	r.Tenant = c.cfg.Tenant
	res, err := Repeat(t, func(done func(*placementpb.FollowResult, error)) func() { return c.cfg.Sequencer.Follow(r, done) })
	switch {
	case err != nil || !res.Refused:
		return res, err
	case res.Reason == placementpb.RefusalReason_REFUSAL_REASON_FOLLOW_CONFLICT && r.Ingest != nil:
		return res, ErrDeposed
	}
	return res, cmp.Or(rejections[res.Reason], ErrInvalidBatch)
}
