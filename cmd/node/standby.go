package node

import (
	"context"
	"time"

	"go.uber.org/zap"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/follow"
	"github.com/hawser-kv/hawser/follow/grpcsource"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proxy/standby"
)

// standbyModes lacks FOLLOW_MODE_NONE, which is Primary.
var standbyModes = map[placementpb.FollowMode]standby.Mode{
	placementpb.FollowMode_FOLLOW_MODE_LOADING:   standby.Loading,
	placementpb.FollowMode_FOLLOW_MODE_FOLLOWING: standby.Following,
	placementpb.FollowMode_FOLLOW_MODE_PROMOTING: standby.Promoting,
	placementpb.FollowMode_FOLLOW_MODE_STOPPED:   standby.Stopped,
	placementpb.FollowMode_FOLLOW_MODE_FENCED:    standby.Fenced,
}

// standbyGate keeps a frontend's gate in the state of its cluster.
type standbyGate struct {
	*standby.Gate
	// link is nil in the simulation, which forwards nothing.
	link *sourceLink
}

func newStandbyGate(f *Frontend) standbyGate {
	return standbyGate{Gate: standby.New(standby.Config{Cluster: ownCluster{f}, Timeout: f.standbyTimeout()})}
}

// standbyTimeout is the servers' request timeout.
func (f *Frontend) standbyTimeout() time.Duration { return 5*time.Second + 2*f.cfg.electionTimeout() }

// fenced is also true on a follower, which a node that has missed a fence takes for a primary.
func (g standbyGate) fenced() bool { return g.State().Mode != standby.Primary }

// set must come before the keyspace takes the cut that has the state, which may be nil.
func (g standbyGate) set(state *placementpb.FollowState) {
	next := standby.State{Mode: standbyModes[state.GetMode()], Epoch: max(state.GetLoadedTo(), state.GetBumpedTo()), LoadedTo: state.GetLoadedTo()}
	if state.GetIncompleteUntil() != 0 {
		next.Mode = standby.Loading
	}
	if g.link != nil {
		record := new(adminpb.FollowRecord)
		if state.GetForward() && (next.Mode == standby.Following || next.Mode == standby.Promoting) {
			record = follow.RecordOf(state)
		}
		next.Source = g.link.to(record.Source, record.SourceIsHawser)
	}
	g.Set(next)
}

// ownCluster implements standby.Cluster.
type ownCluster struct{ f *Frontend }

func (c ownCluster) LocalRevision() int64 { return c.f.Router.LocalRevision() }

func (c ownCluster) Saw(revision int64) { c.f.Router.Saw(revision) }

func (c ownCluster) Confirm(ctx context.Context) error {
	_, err := c.f.Router.Confirm(ctx, placementpb.Unchecked)
	return err
}

// sourceLink owns a server's connections to the source. Only cuts use it, one at a time.
type sourceLink struct {
	log      *zap.Logger
	timeout  time.Duration
	stopping <-chan struct{}

	settings *adminpb.FollowSource
	source   *standby.Source
	// retired is closed when source is replaced.
	retired chan struct{}
}

// to returns the source that settings describe, and the same one while they do not change.
func (l *sourceLink) to(settings *adminpb.FollowSource, isHawser bool) *standby.Source {
	if proto.Equal(settings, l.settings) {
		return l.source
	}
	if l.source != nil {
		close(l.retired)
	}
	l.settings, l.source = settings, nil
	if settings != nil {
		if err := l.dial(isHawser); err != nil {
			l.log.Warn("cannot forward requests to the source", zap.Error(err))
		}
	}
	return l.source
}

func (l *sourceLink) dial(isHawser bool) error {
	callers, err := grpcsource.Dial(l.settings)
	if err != nil {
		return err
	}
	follower, err := grpcsource.DialAsFollower(l.settings)
	if err != nil {
		_ = callers.Close() // it was never used
		return err
	}
	l.source = standby.NewSource(standby.SourceConfig{
		Callers: callers, Follower: follower, Timeout: l.timeout,
		IsFenced: func(err error) bool { return grpcsource.IsFenced(err, isHawser) },
	})
	retired := make(chan struct{})
	l.retired = retired
	go func() {
		defer callers.Close()
		defer follower.Close()
		select {
		case <-retired:
		case <-l.stopping:
		}
		select { // forwarded writes may be in flight, or still wait for a quota
		case <-time.After(2 * l.timeout):
		case <-l.stopping:
		}
	}()
	return nil
}
