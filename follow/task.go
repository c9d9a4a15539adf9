package follow

import (
	"errors"
	"time"

	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/follow/ingest"
	"github.com/hawser-kv/hawser/internal/background"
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
	f := &follower{Config: cfg, newTarget: newClusterCopy}
	g.Go(func(t *background.Task) {
		for !t.Stopped() {
			f.step(t, f.Cluster.State())
		}
	})
}

// follower runs one session after another.
type follower struct {
	Config
	// newTarget also sets the session's writer and read.
	newTarget func(*session, *ingest.Writer) target
	failing   background.Episode
	pause     time.Duration
	backoffs  backoffs
}

// step runs one session in a state, or waits for a state in which it can.
func (f *follower) step(t *background.Task, state *placementpb.FollowState) {
	record := RecordOf(state)
	// A halted follower keeps its credentials, so it can still release its fence.
	mustRelease := record.Promotion.GetFenceRemains() && (active(state.GetMode()) || record.Halted != "")
	switch {
	case !active(state.GetMode()) && !mustRelease:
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

func (f *follower) runSession(t *background.Task) {
	current, err := f.Cluster.Read(t)
	if err != nil || !active(current.State.GetMode()) {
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
func (f *follower) backOff(t *background.Task) {
	f.pause = background.NextPause(f.pause, firstRetryPause, maxRetryPause)
	left := t.Countdown(f.pause)
	t.Sleep(firstRetryPause)
	for left() > 0 {
		if state := f.Cluster.State(); active(state.GetMode()) && state.Writer == 0 || !t.Wait(f.Cluster.Changed(), left()) {
			return
		}
	}
}
