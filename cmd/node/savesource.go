package node

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"go.uber.org/zap"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/backup"
	"github.com/hawser-kv/hawser/backup/recovery"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/range/engine"
	"github.com/hawser-kv/hawser/range/shortage"
)

// errNoQuorum ends the wait for the cluster's current state.
var errNoQuorum = status.Error(codes.Unavailable, "hawser: this member does not reach a quorum")

// saveSource finds the state that a snapshot holds: the cluster's current one or, without a quorum,
// what a recovery from this node alone would keep.
type saveSource struct {
	core *Core
	// local allows the second.
	local bool
}

// open returns a source that is valid until ctx ends. The caller must end ctx.
func (s saveSource) open(ctx context.Context) (*backup.Source, error) {
	source, err := s.openCurrent(ctx)
	if errors.Is(err, errNoQuorum) && s.local {
		return s.openLocal(ctx)
	}
	return source, err
}

// openCurrent gives up with errNoQuorum when the sequencer is lost, or a range that lacks a quorum
// may be what holds up the pin.
func (s saveSource) openCurrent(ctx context.Context) (*backup.Source, error) {
	c := s.core
	lost := c.Meta.contact.WhenLost()
	if lost.Err() != nil {
		return nil, errNoQuorum
	}
	// Remote pins live in asking, so it must outlast a successful call.
	asking, giveUp := context.WithCancelCause(ctx)
	var pinned atomic.Bool
	opened, watched := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(watched)
		for asking.Err() == nil {
			select {
			case <-opened:
				return
			case <-lost.Done():
				giveUp(errNoQuorum)
			case <-time.After(c.cfg.electionTimeout()):
				// A proxy can ask before the first cut.
				if d := c.Router.Directory(); !pinned.Load() && d != nil && slices.ContainsFunc(d.All(), s.lacksQuorum) {
					giveUp(errNoQuorum)
				}
			}
		}
	}()
	source, err := c.openSource(asking, func() { pinned.Store(true) })
	close(opened)
	if <-watched; !errors.Is(context.Cause(asking), errNoQuorum) {
		return source, err
	}
	if err == nil {
		_ = source.Versions.Close() // Its streams have been cancelled.
	}
	return nil, errNoQuorum
}

func (s saveSource) lacksQuorum(d *rangepb.RangeDescriptor) bool {
	c, down := s.core, 0
	if c.peers == nil || c.peers.Linked == nil {
		return false
	}
	voters, _ := d.ReplicaIDs()
	for _, r := range d.Replicas {
		if r.NodeId != c.NodeID && slices.Contains(voters, r.ReplicaId) && (!c.peers.Linked(r.NodeId) || c.Cluster.Ranges.Silent(r.NodeId)) {
			down++
		}
	}
	return 2*down >= len(voters)
}

// openLocal reads the engine as a crash at this moment would leave it.
func (s saveSource) openLocal(ctx context.Context) (*backup.Source, error) {
	c := s.core
	view, err := engine.Freeze(c.DB)
	if err != nil {
		return nil, err
	}
	self := recovery.Survivor{Dir: c.engine.Dir(), ClusterID: c.ClusterID, NodeID: c.NodeID, DB: view, IsDamage: engine.IsDamage}
	var state backup.State
	plan, err := recovery.NewPlan(ctx, []recovery.Survivor{self}, recovery.Options{CheckFirst: true})
	if err == nil {
		state, err = plan.State(ctx)
	}
	if err != nil {
		_ = view.Close() // It only reads.
		if ctx.Err() != nil || shortage.Is(err) {
			return nil, err
		}
		return nil, needsRecovery(fmt.Sprintf("there is no quorum, and this member's data is not enough for a snapshot (%v)", err))
	}
	c.log.Warn("saving a snapshot from this member's data without a quorum; it has no history, and lacks writes that only other members have",
		zap.Int64("last-kept-revision", plan.Revision), zap.Int64("proven-revision", plan.Proven), zap.Int64("newest-revision", plan.Newest),
		zap.Int64("dropped-changes", plan.Dropped), zap.Int64("snapshot-revision", state.Revision), zap.Strings("warnings", plan.Warnings))
	return state.Source(view.Close), nil
}

// needsRecovery is not Unavailable, because etcd's client retries a snapshot for ever on that code.
func needsRecovery(why string) error {
	return status.Errorf(codes.FailedPrecondition, "hawser: %s; start the missing members or, if they are lost, "+
		"stop the others and run 'hawser recover' on their data directories", why)
}
