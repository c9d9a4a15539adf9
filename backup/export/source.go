package export

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"go.uber.org/zap"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/backup"
	"github.com/hawser-kv/hawser/backup/recovery"
	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/internal/capacity/shortage"
	"github.com/hawser-kv/hawser/internal/risk"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/range/engine"
)

// errNoQuorum ends the wait for the cluster's current state.
var errNoQuorum = status.Error(codes.Unavailable, "hawser: this member does not reach a quorum")

// openCurrent returns a source that is valid until ctx ends, which the caller must see to. It gives
// up with errNoQuorum when the sequencer is lost, or a range that lacks a quorum may be what holds
// up the pin.
func (s *Saver) openCurrent(ctx context.Context) (*backup.Source, error) {
	lost := s.ContactLost()
	if lost.Err() != nil {
		return nil, errNoQuorum
	}
	// Remote pins live in asking, so it must outlast a successful call.
	asking, giveUp := context.WithCancelCause(ctx)
	var pinned atomic.Bool
	watching, opened := context.WithCancel(lost)
	var watcher sync.WaitGroup
	watcher.Go(func() {
		for background.Sleep(watching, s.ElectionTimeout) {
			if !pinned.Load() && slices.ContainsFunc(s.Ranges(), s.lacksQuorum) {
				giveUp(errNoQuorum)
			}
		}
		if lost.Err() != nil {
			giveUp(errNoQuorum)
		}
	})
	source, err := s.pin(asking, &pinned)
	opened()
	if watcher.Wait(); !errors.Is(context.Cause(asking), errNoQuorum) {
		return source, err
	}
	if err == nil {
		_ = source.Close() // Its streams have been cancelled.
	}
	return nil, errNoQuorum
}

// A pin is repeated pinAttempts times while the users are newer. On a follower, the pause lets the keys arrive.
const (
	pinAttempts = 30
	pinPause    = 100 * time.Millisecond
)

// pin pins the keyspace at the current revision, and then reads authentication and leases. pinned is set
// while it holds a pin. etcd's format cannot show that a grant is newer than the keys, so it starts over then (R16).
func (s *Saver) pin(ctx context.Context, pinned *atomic.Bool) (_ *backup.Source, err error) {
	census, err := s.takeCensus(ctx)
	if err != nil {
		return nil, err
	}
	for attempt := 1; ; attempt++ {
		source, err := s.Pin(ctx)
		if err != nil {
			return nil, err
		}
		pinned.Store(true)
		if source.Auth, err = s.Auth.current(ctx); err != nil {
			return nil, errors.Join(err, source.Close())
		}
		later := source.LaterGrants()
		if len(later) == 0 || attempt == pinAttempts && s.consent(ctx).AllowExposedKeys {
			if len(later) > 0 {
				s.Logger.Warn("saving a snapshot whose users are newer than its keys", zap.Stringer("users", later))
			}
			if source.Leases, source.LeaseTenants, err = s.Leases.read(ctx, func(uint64) bool { return true }); err != nil {
				return nil, errors.Join(err, source.Close())
			}
			source.FindDangling(census)
			return source, nil
		}
		_ = source.Close() // It only reads.
		if pinned.Store(false); attempt == pinAttempts {
			return nil, refuse(risk.Refused(backup.RefuseLaterGrants(later))...)
		}
		if !background.Sleep(ctx, pinPause) {
			return nil, ctx.Err()
		}
	}
}

func (s *Saver) lacksQuorum(d *rangepb.RangeDescriptor) bool {
	return !d.IsQuorum(func(r *rangepb.Replica) bool { return r.NodeId == s.Engine.Identity.NodeID || !s.Unreachable(r.NodeId) })
}

// consent returns the risks that the caller or the member's flag accepts.
func (s *Saver) consent(ctx context.Context) risk.Consent {
	consent := ConsentOf(ctx)
	consent.AllowExposedKeys = consent.AllowExposedKeys || s.AllowExposedKeys
	// Other members may be serving what this one lacks, and only a recovery reads them all.
	consent.AllowEmptySpans, consent.AllowOldMeta = false, false
	consent.AllowSecondPrimary = true // A snapshot starts no cluster, and never records that its source is read-only.
	return consent
}

// openLocal returns what a recovery from this node would keep, unless that has risks.
//
// Ranges that still have a quorum go on, and their newest writes arrive in any order. So if it would drop
// changes, it looks again once those have settled, and then needs only the writes that it saw first.
func (s *Saver) openLocal(ctx context.Context) (*backup.Source, error) {
	opts := recovery.Options{Consent: s.consent(ctx), CheckFirst: true}
	source, newest, err := s.planLocal(ctx, opts)
	if risk.Needs(err, risk.AllowLostWrites) {
		if !background.Sleep(ctx, s.ElectionTimeout) {
			return nil, ctx.Err()
		}
		opts.Due = newest
		source, _, err = s.planLocal(ctx, opts)
	}
	switch risks := risk.Refused(err); {
	case risks != nil && !risk.Needs(err, risk.AllowEmptySpans) && !risk.Needs(err, risk.AllowOldMeta):
		return nil, refuse(risks...)
	case risks != nil:
		return nil, NeedsRecovery(fmt.Sprintf("%s (%s)", notEnough, describeForRecover(risks)))
	case err == nil, ctx.Err() != nil, shortage.Is(err):
		return source, err
	}
	return nil, NeedsRecovery(fmt.Sprintf("%s (%v)", notEnough, err))
}

const notEnough = "there is no quorum, and this member's data is not enough for a snapshot"

// describeForRecover lists risks with the flags of `hawser recover`, since a snapshot cannot accept them all.
func describeForRecover(risks []risk.Risk) string {
	texts := make([]string, len(risks))
	for i, r := range risks {
		texts[i] = fmt.Sprintf("%s, which 'hawser recover' accepts with --%s", r.Message, r.Flag)
	}
	return strings.Join(texts, "; ")
}

// planLocal reads the engine as a crash at this moment would leave it. With a refusal of the plan, it
// returns the newest revision in the engine.
func (s *Saver) planLocal(ctx context.Context, opts recovery.Options) (_ *backup.Source, newest int64, err error) {
	e := s.Engine
	view, err := engine.Freeze(e.DB)
	if err != nil {
		return nil, 0, err
	}
	defer func() {
		if err != nil {
			_ = view.Close() // It only reads.
		}
	}()
	self := recovery.Survivor{Dir: e.Dir(), ClusterID: e.Identity.ClusterID, NodeID: e.Identity.NodeID, DB: view}
	plan, err := recovery.NewPlan(ctx, []recovery.Survivor{self}, opts)
	if err != nil {
		return nil, 0, err
	}
	state, err := plan.State(ctx)
	if err != nil {
		return nil, plan.Newest, err
	}
	s.Logger.Warn("saving a snapshot from this member's data without a quorum; it has no history, and lacks writes that only other members have",
		zap.Int64("last-kept-revision", plan.Revision), zap.Int64("proven-revision", plan.Proven), zap.Int64("newest-revision", plan.Newest),
		zap.Int64("dropped-changes", plan.Dropped), zap.Int64("snapshot-revision", state.Revision), zap.Strings("warnings", plan.Warnings))
	state.Close = view.Close
	return state, plan.Newest, nil
}

// NeedsRecovery returns the error of a snapshot that no member can give. It is not Unavailable,
// because etcd's client retries a snapshot for ever on that code.
func NeedsRecovery(why string) error {
	return status.Errorf(codes.FailedPrecondition, "hawser: %s; start the missing members or, if they are lost, "+
		"stop the others and run 'hawser recover' on their data directories", why)
}
