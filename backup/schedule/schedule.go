// Package schedule says when and where the sequencer's node writes scheduled backups, and holds compaction back for
// them (DESIGN.md). It never sees a credential, or delays a client's compaction.
package schedule

import (
	"cmp"
	"context"
	"errors"
	"sync/atomic"
	"time"

	"go.uber.org/zap"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/backup/archive"
	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/internal/clock"
	"github.com/hawser-kv/hawser/internal/expbackoff"
	"github.com/hawser-kv/hawser/internal/tenancy"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// A cluster takes its own backups (docs/reference/scheduled-backups.md).
// The sequencer's node writes them ([Scheduler]), so the meta group's election also chooses the
// writer. A former writer may go on for a moment, and the location's lock keeps the two apart. The
// results are replicated, and reach every node with its cuts ([ScheduleProgress]). Each node keeps the
// history that the next increment needs ([Hold]).

const (
	// poll is how often a node checks whether it is the writer, and repeats a report.
	poll = time.Second
	// minPause limits the backups that compactions bring forward, and is the first pause after a
	// failure. Later pauses double, up to the interval.
	minPause = placementpb.MinBackupPause
	// maxPrunePause is the longest time between two looks for expired backups.
	maxPrunePause = time.Hour
	// maxDateJump is how far the date may jump before a backup is taken at once, so that its age is right again.
	maxDateJump = time.Minute
	// holder owns the hold of the scheduled backups.
	holder = "scheduled backup"
)

// ScheduleProgress is a node's copy of the replicated state. The zero value is ready for concurrent use.
type ScheduleProgress struct {
	state     atomic.Pointer[placementpb.BackupState]
	compacted atomic.Int64
	// changed wakes the scheduler.
	changed background.Signal
}

// Cut takes a cut, after the node's view of the members has.
func (p *ScheduleProgress) Cut(cut *placementpb.Cut) {
	if cut.Backup != nil {
		p.state.Store(cut.Backup)
	}
	if p.compacted.Swap(cut.Compacted) != cut.Compacted || cut.Backup != nil || cut.Nodes != nil || len(cut.AuthChanges) > 0 {
		p.changed.Notify()
	}
}

// State returns the state, or nil. The result is immutable.
func (p *ScheduleProgress) State() *placementpb.BackupState { return p.state.Load() }

// Scheduler decides when this node writes and prunes backups. Its task never waits for a store, so
// it can end an attempt that has lost its purpose.
type Scheduler struct {
	NodeID   uint64
	Access   ScheduleAccess
	Progress *ScheduleProgress
	Policy   func() placementpb.BackupPolicy
	// Leads reports whether this node is the sequencer's.
	Leads func() bool
	// Date converts a time of this server to the date on which the cluster agrees.
	Date func(time.Time) time.Time
	// Report sends a report to the sequencer. It may be lost.
	Report func(*placementpb.BackupReport)
	// Holds keeps the history of the next increment from the floors of tenants (R17).
	Holds        *tenancy.HoldCopy
	HighestFloor func() int64
	SpaceIsShort func() bool
	Logger       *zap.Logger

	// term is nil unless this node is the writer.
	term *term
}

// term is a period in which this node writes to one location for the same recipients.
type term struct {
	writer *writer
	// report is the newest. The scheduler repeats it until the state shows it.
	report *placementpb.BackupReport
	// began is the start of the last backup, and revision and file are the end of the last good one.
	began    time.Time
	revision int64
	file     string
	// beganDate is what the date was at began.
	beganDate time.Time
	// promised is the interval that the last file records, or 0. A waiting cluster relies on it.
	promised time.Duration
	// After a failure, pause is not 0 and the next backup begins at retry.
	pause time.Duration
	retry time.Time
	// prunable is true after a good backup, and pruned is the start of the last pruning. pruneErr
	// stays in all reports until one succeeds.
	prunable bool
	pruned   time.Time
	pruneErr string
}

// problem returns what is wrong although the last backup has succeeded, or "".
func (m *term) problem() string { return cmp.Or(m.pruneErr, m.writer.obstacle) }

// Start starts the scheduler's task.
func (s Scheduler) Start(g *background.Group) {
	g.Go(func(t *background.Task) {
		for t.Wait(&s.Progress.changed, s.step(t)) {
		}
	})
}

// step does what is due, and returns the longest time until the next step.
func (s *Scheduler) step(t *background.Task) time.Duration {
	now := t.Now()
	policy := s.tend(now)
	switch {
	case policy.URL == "":
		return background.Forever
	case s.term == nil:
		return poll
	}
	switch m, wait := s.term, s.due(policy, now).Sub(now); {
	case m.prunable && policy.Retention > 0 && now.Sub(m.pruned) >= min(policy.Retention/4, maxPrunePause):
		s.prune(t, policy)
	case wait <= 0:
		s.backUp(t, policy)
	default:
		return min(wait+time.Millisecond, poll) // A timer that fires early must not make the task spin.
	}
	return 0
}

// tend returns the current policy, and brings the term in line with it. It repeats the term's report, and renews
// the hold, which a cluster that has just got its first tenant lacks, or ends it.
func (s *Scheduler) tend(now time.Time) placementpb.BackupPolicy {
	policy := s.Policy()
	s.follow(policy, now)
	switch holds := s.Holds; {
	case policy.URL == "" && s.Leads():
		holds.Release(holder)
	case s.term != nil && s.term.revision > 0:
		holds.Keep(holder, s.term.revision)
	}
	if state := s.Progress.State(); s.term != nil && !proto.Equal(state.After(s.term.report, s.NodeID), state) {
		s.Report(s.term.report)
	}
	return policy
}

// due returns when the next backup begins. A jump of the date brings it forward, and so does a compaction beyond the
// last one. A floor beyond it does so only as far as its hold needs, because some tenant may compact in every second.
func (s *Scheduler) due(policy placementpb.BackupPolicy, now time.Time) time.Time {
	m := s.term
	expected := m.beganDate.Add(now.Sub(m.began))
	wait := min(policy.Interval, cmp.Or(m.promised, policy.Interval))
	switch {
	case m.pause > 0:
		return m.retry.Add(min(policy.Interval-m.pause, 0)) // The interval may have been lowered.
	case s.Date(now).Sub(expected).Abs() > maxDateJump:
		return m.began.Add(min(policy.Interval, minPause))
	case s.Progress.compacted.Load() > m.revision:
		wait = policy.PauseAfterCompaction(true)
	}
	switch {
	case s.HighestFloor() <= m.revision:
	case s.SpaceIsShort():
		wait = min(wait, minPause)
	default:
		wait = min(wait, policy.PauseAfterCompaction(false))
	}
	return m.began.Add(wait)
}

// follow begins and ends terms.
func (s *Scheduler) follow(policy placementpb.BackupPolicy, now time.Time) {
	old := s.term
	switch {
	case policy.URL == "" || !s.Leads():
		s.term = nil
		return
	case old != nil && old.writer.url == policy.URL && old.writer.recipients == policy.Recipients:
		return
	}
	state := s.Progress.State().Of(policy.URL)
	date := s.Date(now)
	s.term = &term{
		writer:   &writer{url: policy.URL, recipients: policy.Recipients, access: s.Access, log: s.Logger},
		report:   &placementpb.BackupReport{Url: policy.URL, UnixMs: date.UnixMilli()},
		revision: state.GetRevision(), file: state.GetFile(), promised: time.Duration(state.GetIntervalMs()) * time.Millisecond,
	}
	// A new writer keeps its predecessor's rhythm, unless the date was set back.
	if last := time.UnixMilli(state.GetSuccessUnixMs()); old == nil && state.GetError() == "" && !last.After(date) {
		s.term.began, s.term.beganDate = clock.Local(last, date, now), last
	}
}

// attempt runs a backup or a pruning in a task of its own, and tends meanwhile. It reports whether the term has
// lasted. If not, work was cancelled, and its results must not be read.
func (s *Scheduler) attempt(t *background.Task, work func(context.Context, *background.Task)) (lasted bool) {
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	var done atomic.Bool
	t.Group().Go(func(t *background.Task) {
		work(ctx, t)
		done.Store(true)
		s.Progress.changed.Notify()
	})
	m := s.term
	for !done.Load() && t.Wait(&s.Progress.changed, poll) {
		if s.tend(t.Now()); s.term != m {
			cancel()
		}
	}
	return s.term == m && !t.Stopped()
}

// backUp adds a file, and makes the result the term's report.
func (s *Scheduler) backUp(t *background.Task, policy placementpb.BackupPolicy) {
	m := s.term
	m.began, m.prunable = t.Now(), false
	m.beganDate = s.Date(m.began)
	var file *archive.File
	var err error
	if !s.attempt(t, func(ctx context.Context, t *background.Task) {
		file, err = m.writer.backUp(ctx, t, policy, m.file, m.beganDate)
	}) {
		return
	}
	previous := m.report.Error
	m.report = &placementpb.BackupReport{Url: policy.URL, UnixMs: m.beganDate.UnixMilli()}
	if policy.Retention == 0 {
		m.pruneErr = ""
	}
	if err == nil {
		m.revision, m.file, m.promised, m.pause, m.prunable = file.Revision, file.Name(), policy.Interval, 0, true
		m.report.Revision, m.report.File, m.report.IntervalMs, m.report.Error = m.revision, m.file, m.promised.Milliseconds(), m.problem()
		return
	}
	m.report.Error = errorText(err)
	m.pause = expbackoff.NextPause(m.pause, minPause, policy.Interval)
	if m.retry = t.Now().Add(m.pause); m.report.Error != previous {
		s.Logger.Warn("scheduled backup failed; retrying", zap.String("url", policy.URL), zap.Error(err))
	}
}

// prune removes the expired backups, and adds a failure to the term's report.
func (s *Scheduler) prune(t *background.Task, policy placementpb.BackupPolicy) {
	m := s.term
	m.pruned, m.prunable = t.Now(), false
	date := s.Date(m.pruned)
	before := date.Add(-policy.Retention)
	var err error
	if !s.attempt(t, func(ctx context.Context, t *background.Task) { err = m.writer.prune(ctx, t, before, date) }) {
		return
	}
	if m.pruneErr = ""; err != nil {
		m.pruneErr = "cannot remove expired backups: " + errorText(err)
		s.Logger.Warn("failed to remove expired backups", zap.String("url", policy.URL), zap.Error(err))
	}
	if err != nil && !errors.Is(err, archive.ErrDamaged) {
		m.pruned = time.Time{} // Try again after the next backup.
	}
	m.report = proto.CloneOf(m.report) // The old one may still be on its way.
	m.report.Error = m.problem()
}
