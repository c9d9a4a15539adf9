// Package standby decides what happens to a client's request while its cluster follows another cluster, the source, or
// is fenced: the request is served, forwarded, held or rejected. It also makes the calls at the source.
// Package forward applies it to etcd's services, and package move has such a gate for each tenant that moves in.
// See DESIGN.md.
//
// It must never repeat a write that may have been applied, or lend the follower's login to an unchecked request.
package standby

import (
	"cmp"
	"context"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/proto/followwire"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// Mode is a cluster's part in following.
type Mode = placementpb.FollowMode

// The modes.
const (
	// Primary accepts writes itself.
	Primary = placementpb.FollowMode_FOLLOW_MODE_NONE
	// Loading has an incomplete copy, and serves nothing.
	Loading = placementpb.FollowMode_FOLLOW_MODE_LOADING
	// Following has a complete copy, which may be behind.
	Following = placementpb.FollowMode_FOLLOW_MODE_FOLLOWING
	// Stopped has a complete copy, which no longer advances.
	Stopped = placementpb.FollowMode_FOLLOW_MODE_STOPPED
	// Promoting holds requests until it is known which cluster accepts writes.
	Promoting = placementpb.FollowMode_FOLLOW_MODE_PROMOTING
	// Fenced has handed its writes over to a follower.
	Fenced = placementpb.FollowMode_FOLLOW_MODE_FENCED
)

// State is what a gate decides by.
type State struct {
	Mode Mode
	// Source is nil unless requests are forwarded. It counts only in Following and Promoting.
	Source *Source
	// Epoch changes when the history gets a gap: at a load, and at a revision bump.
	Epoch int64
	// LoadedTo is where the last load ended. Earlier revisions may hold placeholders.
	LoadedTo int64
	// RefuseAnonymous is set while the cluster has the copy of a source that demands a credential.
	RefuseAnonymous bool
}

// Errors for clients. None of these requests had an effect. clientv3 repeats a read at its other
// endpoints after Unavailable.
var (
	ErrLoading = status.Error(codes.Unavailable, "hawser: this cluster is loading a copy of its source; see `hawser follow status`")
	ErrStandby = status.Error(codes.FailedPrecondition,
		"hawser: this cluster is a read-only follower; it serves only serializable reads and watches")
	ErrStopped = status.Error(codes.FailedPrecondition,
		"hawser: this cluster is a read-only follower that has stopped or halted; see `hawser follow status`")
	ErrPromoting  = status.Error(codes.Unavailable, "hawser: the promotion of this cluster is taking too long; try again later")
	ErrBehind     = status.Error(codes.Unavailable, "hawser: this follower is too far behind its source; see `hawser follow status`")
	ErrGap        = status.Error(codes.Unavailable, "hawser: this cluster has skipped revisions; resume the watch")
	ErrOvertaken  = status.Error(codes.Unavailable, "hawser: this cluster was fenced during the read; try again")
	ErrAuthChange = status.Error(codes.FailedPrecondition, "hawser: this cluster is a follower; change users and roles at its source")
)

// rejection is the error of a mode for requests that it does not serve.
func rejection(m Mode) error {
	switch m {
	case Loading:
		return ErrLoading
	case Stopped:
		return ErrStopped
	case Fenced:
		return followwire.ErrFenced
	}
	return ErrStandby
}

// Cluster is the server's own cluster.
type Cluster interface {
	// LocalRevision returns the newest revision that the server knows of.
	LocalRevision() int64
	// Saw makes serializable reads include a revision, which is at most LocalRevision.
	Saw(revision int64)
	// Confirm returns once the gate has been told of every change of the state before the call.
	Confirm(ctx context.Context) error
}

// Config configures a Gate.
type Config struct {
	Cluster Cluster
	// Timeout bounds each wait for the source or for its changes.
	Timeout time.Duration
}

// Gate is one server's view of following. It is safe for concurrent use.
type Gate struct {
	cfg     Config
	current atomic.Pointer[period]
	// setting serializes Set.
	setting sync.Mutex
	// advanced is closed by the next Advanced. It is nil while nobody waits.
	advanced atomic.Pointer[chan struct{}]
}

// lifetime is a context with the function that ends it.
type lifetime struct {
	context.Context
	end context.CancelCauseFunc
}

// newLifetime returns one that has already ended if cause is not nil.
func newLifetime(cause error) (l lifetime) {
	if l.Context, l.end = context.WithCancelCause(context.Background()); cause != nil {
		l.end(cause)
	}
	return l
}

// period is the time during which one state holds.
type period struct {
	State
	lasts lifetime
	mark  Mark
	// watches and followerWatches end with the streams of clients and of followers. They can
	// span many periods.
	watches, followerWatches lifetime
}

func (p *period) ended() bool { return p.lasts.Err() != nil }

// New returns a gate in mode Primary.
func New(cfg Config) *Gate {
	g := &Gate{cfg: cfg}
	g.current.Store(&period{lasts: newLifetime(nil), watches: newLifetime(nil), followerWatches: newLifetime(nil)})
	return g
}

// Set changes the state. Call it before the server learns of a revision written under that state.
func (g *Gate) Set(s State) {
	if s.Mode != Following && s.Mode != Promoting {
		s.Source = nil
	}
	g.setting.Lock()
	defer g.setting.Unlock()
	old := g.current.Load()
	if old.State == s {
		return
	}
	next := func(streams lifetime, served bool) lifetime {
		if served && s.Epoch == old.Epoch && streams.Err() == nil {
			return streams
		}
		var cause error
		if !served {
			cause = rejection(s.Mode)
		}
		streams.end(cmp.Or(cause, ErrGap))
		return newLifetime(cause)
	}
	mark := old.mark
	if old.Mode == Primary && s.Mode != Primary {
		mark++
	}
	g.current.Store(&period{
		State: s, lasts: newLifetime(nil), mark: mark,
		watches:         next(old.watches, s.Mode != Loading && s.Mode != Fenced),
		followerWatches: next(old.followerWatches, s.Mode != Loading),
	})
	old.lasts.end(nil)
}

// State returns the current state.
func (g *Gate) State() State {
	return g.current.Load().State
}

// IsPrimary reports whether the cluster accepts writes itself.
func (g *Gate) IsPrimary() bool { return g.State().Mode == Primary }

// Watch returns the lifetime of a watch stream that begins now. Its cause is the stream's error.
// Check it between reading events and sending them.
func (g *Gate) Watch(stream context.Context) context.Context {
	of := func(p *period) context.Context {
		if followwire.FromFollower(stream) {
			return p.followerWatches.Context
		}
		return p.watches.Context
	}
	if p := g.current.Load(); of(p).Err() != nil {
		_ = p.wait(stream, retryPause) // clients reconnect at once
	}
	return of(g.current.Load())
}

// Ready returns why clients should not be sent to this server, or nil. A promotion does not hold it.
func (g *Gate) Ready(ctx context.Context) error {
	for {
		switch p := g.current.Load(); {
		case p.Mode == Loading, p.Mode == Stopped, p.Mode == Fenced:
			return rejection(p.Mode)
		case p.Mode != Following || p.Source == nil:
			return nil
		default:
			if err := p.forward(ctx, read, g.CatchUp); err == nil || !p.ended() {
				return err
			}
		}
	}
}
