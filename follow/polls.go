package follow

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/background"
	"github.com/hawser-kv/hawser/follow/ingest"
	"github.com/hawser-kv/hawser/follow/load"
)

const (
	revisionPoll = 250 * time.Millisecond
	statePoll    = time.Second
	// leasesPerSecond is the rate at which polls list leases, so that a long list is polled less often.
	leasesPerSecond = 20_000
	// A source that cannot report changes of its users is asked for a snapshot at most once per
	// blindAuthPoll, and for one part in blindAuthRest of the time.
	blindAuthPoll = time.Minute
	blindAuthRest = 100
)

// pollRevision measures the lag. It also ends a session whose connection is silently dead.
func (s *session) pollRevision(t *background.Task) error {
	for s.pause(t, revisionPoll) {
		live, applied := s.live.Load(), s.writer.Revision()
		revision, err := s.sourceRevision(t)
		if halts(err) || err != nil && live && s.writer.Revision() == applied {
			return err
		}
		if revision > s.writer.Revision() {
			s.requestProgress()
		}
	}
	return nil
}

// startPolls copies the state that no watch reports.
func (s *session) startPolls(t *background.Task) {
	s.spawn(t, s.report)
	s.poll(t, jobLeases, func(t *background.Task) (time.Duration, error) {
		if !s.take(t, &s.leasesTurn) {
			return 0, nil
		}
		defer s.leasesTurn.Store(false)
		leases, err := s.copyLeases(t, false)
		return time.Duration(leases) * time.Second / leasesPerSecond, err
	})

	due := t.Now()
	if s.record.AuthRevision != 0 || s.first.State.Mode == modeLoading {
		due = due.Add(blindAuthPoll)
	}
	s.poll(t, jobAuth, func(t *background.Task) (time.Duration, error) {
		began := t.Now()
		fetched, err := s.copyAuth(t, !began.Before(due))
		if !fetched {
			return 0, err
		}
		took := t.Now().Sub(began)
		due = t.Now().Add(max(blindAuthPoll, blindAuthRest*took))
		return took, err
	})

	compacted := s.first.Compacted
	s.poll(t, jobUpkeep, func(t *background.Task) (_ time.Duration, err error) {
		// A request for a fence can arrive after its attempt has been given up and released.
		if err := s.sweep(t, s.source, RecordOf(s.Cluster.State())); err != nil {
			return 0, err
		}
		compacted, err = s.copyCompaction(t, compacted)
		return 0, err
	})
}

// poll repeats a step, which returns how much longer than usual to pause. Its errors show in the
// status, and do not interrupt the stream of changes.
func (s *session) poll(t *background.Task, j job, step func(*background.Task) (time.Duration, error)) {
	s.spawn(t, func(t *background.Task) error {
		var failing background.Episode
		for {
			extra, err := step(t)
			if halts(err) || errors.Is(err, ingest.ErrDeposed) || s.ended() || t.Stopped() {
				return err
			}
			if failing.Begins(err) {
				s.Logger.Warn("cannot copy the source's leases, users or compactions; retrying", zap.Error(err))
			}
			if s.progress.setError(j, err); !s.pause(t, statePoll+extra) {
				return nil
			}
		}
	})
}

// copyLeases makes the leases those of the source, and returns their number. The caller has the
// turn. With all, it also asks for known TTLs, which change if an ID is revoked and granted again.
func (s *session) copyLeases(t *background.Task, all bool) (int, error) {
	local, asOf, err := s.writer.Leases(t)
	if err != nil {
		return 0, fmt.Errorf("list this cluster's leases: %w", err)
	}
	listed, err := s.source.Leases(t)
	if err != nil {
		return 0, fmt.Errorf("list the source's leases: %w", err)
	}
	slices.Sort(listed)
	known := make(map[int64]int64, len(local))
	var ended, unknown []int64
	for _, l := range local {
		known[l.ID] = l.TTL
		if _, ok := slices.BinarySearch(listed, l.ID); !ok {
			ended = append(ended, l.ID)
		}
	}
	for _, id := range listed {
		if ttl, ok := known[id]; all || !ok || ttl == ingest.UnknownTTL {
			unknown = append(unknown, id)
		}
	}
	if err := s.copyTTLs(t, unknown, known); err != nil || len(ended) == 0 {
		return len(listed), err
	}
	// A lease must outlive its keys, whose deletes may still be on their way.
	revision, err := s.sourceRevision(t)
	if err != nil {
		return 0, err
	}
	if !s.awaitRevision(t, revision, catchUpTimeout) {
		return 0, errBehind
	}
	return len(listed), s.writer.DropLeases(t, ended, asOf)
}

func (s *session) copyTTLs(t *background.Task, ids []int64, known map[int64]int64) error {
	if len(ids) == 0 {
		return nil
	}
	leases, err := s.source.TTLs(t, ids)
	if err != nil {
		return fmt.Errorf("read the TTLs of the source's leases: %w", err)
	}
	if leases = slices.DeleteFunc(leases, func(l ingest.Lease) bool { return known[l.ID] == l.TTL }); len(leases) == 0 {
		return nil
	}
	return s.writer.SetLeases(t, leases)
}

// copyAuth fetches a snapshot if the users or roles have changed. blind says whether to do so when
// the source cannot tell.
func (s *session) copyAuth(t *background.Task, blind bool) (fetched bool, err error) {
	if !s.take(t, &s.authTurn) {
		return false, errEnded
	}
	defer s.authTurn.Store(false)
	known, current, err := s.authIsCurrent(t)
	if err != nil || known && current || !known && !blind {
		return false, err
	}
	auth, err := s.source.AuthSnapshot(t, s.Load)
	if err != nil {
		return true, fmt.Errorf("fetch a snapshot for the source's users: %w", err)
	}
	if auth.State != nil {
		if err := s.writer.SetAuth(t, auth.State); err != nil {
			return true, fmt.Errorf("copy the source's users: %w", err)
		}
	}
	changed := false
	err = s.update(t, func(d *draft) error {
		changed = d.setAuth(auth) || changed
		return nil
	})
	if changed {
		s.Logger.Info("copied the source's users and roles", zap.Uint64("auth-revision", auth.Revision))
		s.logAuthWarnings(auth)
	}
	return true, err
}

// authIsCurrent reports whether the source can tell, and if so whether the copy has its users.
func (s *session) authIsCurrent(t *background.Task) (known, current bool, err error) {
	status, err := s.source.Auth(t)
	if err != nil {
		return false, false, fmt.Errorf("read the source's auth revision: %w", err)
	}
	here, err := s.Cluster.Read(t)
	if err != nil {
		return false, false, err
	}
	record := RecordOf(here.State)
	return status.Revision != 0, status == AuthStatus{record.AuthRevision, record.AuthEnabled}, nil
}

func (d *draft) setAuth(auth load.Auth) (changed bool) {
	before := AuthStatus{d.record.AuthRevision, d.record.AuthEnabled}
	d.record.AuthRevision, d.record.AuthEnabled = auth.Revision, auth.State.GetHeader().GetEnabled()
	return before != AuthStatus{d.record.AuthRevision, d.record.AuthEnabled}
}

func (s *session) logAuthWarnings(auth load.Auth) {
	for _, warning := range auth.Warnings {
		s.Logger.Warn("the copy of the source's users and roles differs", zap.String("difference", warning))
	}
}

// copyCompaction compacts as far as the source has, and returns the compacted revision.
func (s *session) copyCompaction(t *background.Task, compacted int64) (int64, error) {
	revision, err := s.source.Compacted(t, max(compacted, 0))
	if err != nil {
		return compacted, fmt.Errorf("read the source's compacted revision: %w", err)
	}
	if revision = min(revision, s.writer.Revision()); revision <= max(compacted, 0) {
		return compacted, nil
	}
	if err := s.writer.Compact(t, revision); err != nil {
		return compacted, fmt.Errorf("compact at revision %d: %w", revision, err)
	}
	return revision, nil
}
