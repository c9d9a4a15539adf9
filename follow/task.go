package follow

import (
	"errors"
	"time"

	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/follow/ingest"
	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/internal/expbackoff"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

const (
	// leaderPoll is how often a member of a follower checks whether it leads.
	leaderPoll = 100 * time.Millisecond
	// The pause between sessions doubles while they fail. Longer pauses are within a session.
	firstRetryPause, maxRetryPause = 50 * time.Millisecond, time.Second
)

// Start starts the follower task of a member. It works while its node is the sequencer's, and only
// waits in a cluster that does not follow.
func Start(g *background.Group, cfg Config) {
	if cfg.NoTasks {
		return
	}
	f := NewFollower(cfg, newClusterCopy)
	g.Go(func(t *background.Task) {
		for !t.Stopped() {
			f.Step(t, f.Cluster.State())
		}
	})
}

// Follower runs one session after another.
type Follower struct {
	Config
	newTarget NewTarget
	failing   background.Episode
	pause     time.Duration
	backoffs  backoffs
}

// NewFollower returns a follower whose sessions copy into the targets of newTarget. It starts nothing.
func NewFollower(cfg Config, newTarget NewTarget) *Follower {
	return &Follower{Config: cfg, newTarget: newTarget}
}

// Step runs one session in a state, or waits for a state in which it can.
func (f *Follower) Step(t *background.Task, state *placementpb.FollowState) {
	record := RecordOf(state)
	// A halted follower keeps its credentials, so it can still release its fence.
	mustRelease := record.Promotion.GetFenceRemains() && (Active(state.GetMode()) || record.Halted != "")
	switch {
	case !Active(state.GetMode()) && !mustRelease:
		f.pause = 0
		t.Wait(f.Cluster.Changed(), background.Forever)
	case !f.Leads():
		for f.Cluster.State() == state && !f.Leads() && t.Wait(f.Cluster.Changed(), leaderPoll) {
		}
	default:
		if mustRelease {
			_ = f.releaseFailed(t, record) // The session reports a source that cannot be reached.
		}
		f.runSession(t)
		f.backOff(t)
	}
}

func (f *Follower) runSession(t *background.Task) {
	current, err := f.Cluster.Read(t)
	if err != nil || !Active(current.State.GetMode()) {
		return
	}
	if current.State.Writer == 0 { // An operator has started following.
		f.backoffs = backoffs{}
	}
	writer, current, err := f.Cluster.TakeOver(t, current.State)
	if err != nil {
		return
	}
	s := f.newSession(t, writer, current)
	began := t.Now()
	err = s.run(t)
	if s.live.Load() && t.Now().Sub(began) > maxRetryPause {
		f.pause = 0
		f.failing.Begins(nil)
	}
	if err == nil || errors.Is(err, ingest.ErrDeposed) || t.Stopped() {
		f.pause = 0
		return
	}
	if halts(err) {
		f.Logger.Error("stopped following: this copy cannot continue the source's history", zap.Error(err))
	} else if f.failing.Begins(err) {
		f.Logger.Warn("cannot follow the source; retrying", zap.Error(err))
	}
	if s.conclude(t, err) {
		f.pause = 0 // The source is waiting for its release.
	}
}

// backOff ends early when an operator has changed the settings, which deposes the writer.
func (f *Follower) backOff(t *background.Task) {
	f.pause = expbackoff.NextPause(f.pause, firstRetryPause, maxRetryPause)
	left := t.Countdown(f.pause)
	t.Sleep(firstRetryPause)
	for left() > 0 {
		if state := f.Cluster.State(); Active(state.GetMode()) && state.Writer == 0 || !t.Wait(f.Cluster.Changed(), left()) {
			return
		}
	}
}
