package follow

import (
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hawser-kv/hawser/follow/ingest"
	"github.com/hawser-kv/hawser/follow/load"
	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/internal/clock"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proxy/standby"
)

// Session is the work under one writer token and one connection. Its tasks end together, and the
// next session starts from the replicated state alone. A Target may use its exported methods, and read its Config.
type Session struct {
	*Config
	target Target
	writer Copy
	// first and record are as of the takeover.
	first  *placementpb.FollowResult
	record *adminpb.FollowRecord
	source Source
	// identity is set before any task but the first starts, and stream before live.
	identity standby.SourceIdentity
	stream   standby.SourceStream

	progress progress
	backoffs *backoffs
	// resting is set while the first task backs off. live is set once changes are applied.
	resting, live atomic.Bool
	// marks are the source's, for the next report. They are immutable.
	marks atomic.Pointer[adminpb.FollowMarks]
	// firstSighting is the source's revision at the start of the session, for the bump of a forced promotion.
	firstSighting atomic.Pointer[clock.Mark]
	// lastKey is that of the last applied event.
	lastKey atomic.Pointer[[]byte]
	// watchedBacklog is the smallest backlog, in revisions, that the stream has had. It belongs to the
	// first task, and then to the poll that checks the backlog.
	watchedBacklog int64
	// received is the revision of the last event that may have been applied.
	received atomic.Int64
	// comparedKeys is the progress of the last comparison of all keys.
	comparedKeys atomic.Int64
	// overtaken is set while this cluster's hold at the source is above its revision.
	overtaken atomic.Bool
	// leaseChecks has the leases whose TTL is read again.
	leaseChecks leaseChecks
	// leasesTurn keeps two tasks from copying the leases at the same time.
	leasesTurn background.Lock

	// wake wakes the task that supervises the session.
	wake    *background.Signal
	tasks   atomic.Int32
	outcome atomic.Pointer[error]
	// sleepers wake when the session ends, and awaiters also when the revision advances.
	sleepers, awaiters waiters
}

// newSession returns the session of a writer that has just taken over.
func (f *Follower) newSession(t *background.Task, writer *ingest.Writer, first *placementpb.FollowResult) *Session {
	s := &Session{Config: &f.Config, first: first, record: RecordOf(first.State), wake: f.Cluster.Changed(), backoffs: &f.backoffs}
	now := t.Now()
	s.marks.Store(s.record.Marks)
	s.progress.resume(s.record.Report, s.Date(now), now)
	s.target, s.writer = f.newTarget(s, writer)
	return s
}

// Taken returns the follow state as of the takeover. It is immutable.
func (s *Session) Taken() *placementpb.FollowState { return s.first.State }

// Source returns the session's connection, and who has answered on it. It is for the phases of a target.
func (s *Session) Source() (Source, standby.SourceIdentity) { return s.source, s.identity }

// run returns when all tasks of the session have, with the first error. That is nil if the work
// has moved elsewhere or is done.
func (s *Session) run(t *background.Task) (err error) {
	if s.source, err = s.Dial(s.record.Source); err != nil {
		return err
	}
	s.spawn(t, s.copyChanges)
	s.Every(t, ReportInterval, func(t *background.Task) { _ = s.report(t) }) // A missing report shows in the status, and the next one replaces it.
	s.supervise(t)
	s.End(nil)
	s.source.Close()
	for s.tasks.Load() > 0 && t.Wait(s.wake, background.Forever) {
	}
	return *s.outcome.Load()
}

// supervise starts the promotions that operators request, until the session must end.
func (s *Session) supervise(t *background.Task) {
	var seen *placementpb.FollowState
	var requested *adminpb.FollowPromotion
	var started uint64
	for !s.ended() && s.Leads() {
		if state := s.Cluster.State(); state != seen && state.GetVersion() >= s.first.State.Version {
			if state.Writer != s.first.State.Writer {
				return
			}
			seen, requested = state, RecordOf(state).Promotion
		}
		if p := requested; UnderWay(p) && p.Attempt != started && s.live.Load() {
			started = p.Attempt
			s.spawn(t, func(t *background.Task) error { return s.runAttempt(t, p) })
		}
		if !t.Wait(s.wake, leaderPoll) {
			return
		}
	}
}

// conclude records the error that ended the session, and reports whether a fence must be released.
func (s *Session) conclude(t *background.Task, cause error) (fenceRemains bool) {
	s.progress.setLoad(load.Progress{})
	s.progress.setError(jobChanges, cause)
	// If this fails, the next session meets the same cause.
	_ = s.update(t, func(d *Draft) error {
		s.fillReport(t, d)
		fenceRemains = d.State.Mode == modePromoting
		d.FailPromotion(cause.Error(), s.date(t))
		if errors.Is(cause, ErrReload) {
			d.State.Mode, d.Record.Loaded = modeLoading, false
		}
		if halts(cause) {
			d.Halt()
			s.target.ExplainHalt(d, cause)
		}
		return nil
	})
	return fenceRemains
}

// update edits the replicated state unless another writer has taken over.
func (s *Session) update(t *background.Task, edit func(*Draft) error) error {
	_, err := Update(t, s.Cluster, func(d *Draft) error {
		if d.State.Writer != s.first.State.Writer {
			return ingest.ErrDeposed
		}
		return edit(d)
	})
	return err
}

// spawn starts a task whose error ends the session.
func (s *Session) spawn(t *background.Task, run func(*background.Task) error) {
	s.tasks.Add(1)
	t.Group().Go(func(t *background.Task) {
		if err := run(t); err != nil {
			s.End(err)
		}
		s.tasks.Add(-1)
		s.wake.Notify()
	})
}

// Every starts a task that calls f after each interval, until the session ends.
func (s *Session) Every(t *background.Task, interval time.Duration, f func(*background.Task)) {
	s.spawn(t, func(t *background.Task) error {
		for s.Pause(t, interval) {
			f(t)
		}
		return nil
	})
}

// beside starts a call in another task. t may call result once, which waits for it.
func beside[T any](t *background.Task, s *Session, call func(*background.Task) (T, error)) (result func() (T, error)) {
	var done background.Signal
	var value T
	var err error
	s.spawn(t, func(t *background.Task) error {
		value, err = call(t)
		done.Notify()
		return nil
	})
	return func() (none T, _ error) {
		if !t.Wait(&done, background.Forever) {
			return none, ErrEnded
		}
		return value, err
	}
}

// End ends the session with an error, which may be nil. Only the first call counts.
func (s *Session) End(err error) {
	if s.outcome.CompareAndSwap(nil, &err) {
		s.sleepers.notify()
		s.awaiters.notify()
		s.wake.Notify()
	}
}

func (s *Session) ended() bool { return s.outcome.Load() != nil }

// Pause sleeps, and reports whether the session goes on.
func (s *Session) Pause(t *background.Task, d time.Duration) bool {
	s.sleepers.wait(t, d, s.ended)
	return !s.ended() && !t.Stopped()
}

// awaitRevision reports whether the copy has reached one of the source's revisions in time.
func (s *Session) awaitRevision(t *background.Task, revision int64, timeout time.Duration) bool {
	reached := func() bool { return s.writer.Revision() >= revision }
	for left := t.Countdown(timeout); !reached() && left() > 0 && !s.ended() && !t.Stopped(); {
		s.requestProgress()
		s.awaiters.wait(t, min(left(), leaderPoll), func() bool { return reached() || s.ended() })
	}
	return reached()
}

// requestProgress skips etcd, whose revisions all have events, and whose progress notifications can
// overtake events in some versions.
func (s *Session) requestProgress() {
	if s.identity.Hawser && s.live.Load() {
		s.stream.RequestProgress()
	}
}

// take waits for a turn, and reports whether the session goes on. If so, the caller releases the turn.
// The wait ends with the session, because the task that has the turn does.
func (s *Session) take(t *background.Task, lock *background.Lock) (release func(), ok bool) {
	release, err := lock.Take(t)
	if err != nil {
		return nil, false
	}
	if s.ended() {
		release()
		return nil, false
	}
	return release, true
}

// waiters are tasks that wait for conditions.
type waiters struct {
	mu      sync.Mutex
	signals []*background.Signal
}

// wait returns when done holds, the timeout passes or the group stops.
func (w *waiters) wait(t *background.Task, timeout time.Duration, done func() bool) {
	signal := new(background.Signal)
	w.mu.Lock()
	w.signals = append(w.signals, signal)
	w.mu.Unlock()
	for left := t.Countdown(timeout); !done() && left() > 0 && t.Wait(signal, left()); {
	}
	w.mu.Lock()
	w.signals = slices.DeleteFunc(w.signals, func(s *background.Signal) bool { return s == signal })
	w.mu.Unlock()
}

func (w *waiters) notify() {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, s := range w.signals {
		s.Notify()
	}
}
