package follow

import (
	"errors"
	"time"

	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/follow/ingest"
	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/internal/expbackoff"
)

const (
	revisionPoll = 250 * time.Millisecond
	statePoll    = time.Second
	// leasesPerSecond is the rate at which polls list leases, so that a long list is polled less often.
	leasesPerSecond = 20_000
)

// pollRevision measures the lag. It also ends a session whose connection is silently dead.
func (s *Session) pollRevision(t *background.Task) error {
	for s.Pause(t, revisionPoll) {
		live, applied := s.live.Load(), s.writer.Revision()
		revision, err := s.sourceRevision(t)
		if halts(err) || err != nil && (live && s.writer.Revision() == applied || s.resting.Load()) {
			return err
		}
		if revision > s.writer.Revision() {
			s.requestProgress()
		}
	}
	return nil
}

// startPolls copies the leases and the compactions, which no watch reports.
func (s *Session) startPolls(t *background.Task, compact Compactor) {
	s.spawn(t, s.report)
	s.poll(t, jobLeases, func(t *background.Task) (time.Duration, error) {
		release, ok := s.take(t, &s.leasesTurn)
		if !ok {
			return 0, nil
		}
		defer release()
		leases, err := s.copyLeases(t, false)
		return time.Duration(leases) * time.Second / leasesPerSecond, err
	})

	compacted := s.first.Compacted
	s.poll(t, jobUpkeep, func(t *background.Task) (time.Duration, error) {
		if err := s.checkMarks(t); err != nil {
			return 0, err
		}
		revision, held, err := s.sourceCompacted(t, max(compacted, 0))
		if err != nil {
			return 0, err
		}
		if compacted, err = compact(t, compacted, min(revision, s.writer.Revision()), held.GetFloors()); err != nil {
			return 0, err
		}
		return 0, s.checkBacklog(t, compacted)
	})
}

// poll repeats a step, which returns how much longer than usual to pause. Its errors show in the
// status, double the pause, and do not interrupt the stream of changes.
func (s *Session) poll(t *background.Task, j job, step func(*background.Task) (time.Duration, error)) {
	s.spawn(t, func(t *background.Task) error {
		var failing background.Episode
		var pause time.Duration
		for {
			extra, err := step(t)
			if halts(err) || errors.Is(err, ErrRestored) || errors.Is(err, ingest.ErrDeposed) || s.ended() || t.Stopped() {
				return err
			}
			if failing.Begins(err) {
				s.Logger.Warn("cannot copy the source's leases, users or compactions; retrying", zap.Error(err))
			}
			if pause = expbackoff.NextPause(pause, statePoll, maxBackoff); err == nil {
				pause = statePoll
			}
			if s.progress.setError(j, err); !s.Pause(t, pause+extra) {
				return nil
			}
		}
	})
}
