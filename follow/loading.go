package follow

import (
	"errors"
	"fmt"
	"time"

	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/follow/load"
	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/mvcc"
)

// This file has the steps of a load that all targets share.

// stageWaiting is the pause before a repeated load.
const stageWaiting load.Stage = "waiting"

// Prepare checks that the source's stream can continue the copy, and calls loadSnapshot if it cannot. witnessed is
// that of Target.LoadCopy.
func (s *Session) Prepare(t *background.Task, loadSnapshot func(*background.Task) error) (witnessed bool, err error) {
	if err := s.checkMarks(t); err != nil {
		return false, err
	}
	var reason error
	if s.first.State.Mode != modeLoading && !s.record.Diverged {
		applied := s.writer.Revision()
		compacted, held, err := s.sourceCompacted(t, applied-1)
		if err != nil {
			return false, err
		}
		if compacted <= applied {
			// Only a read can tell whether a floor above the copy has removed history.
			err := s.checkSample(t, applied)
			if !errors.Is(err, mvcc.ErrCompacted) || held.GetHighestFloor() <= applied {
				return compacted == applied, err
			}
			compacted = held.HighestFloor
		}
		reason = fmt.Errorf("the source is compacted at revision %d and this copy is at %d, so it must load a snapshot again", compacted, applied)
		if UnderWay(s.record.Promotion) {
			return false, reason
		}
		s.Logger.Warn("the source has compacted past this follower; loading a snapshot again", zap.Int64("compacted", compacted), zap.Int64("revision", applied))
		s.progress.setError(jobChanges, reason)
	}
	s.progress.setLoad(load.Progress{Stage: stageWaiting})
	if err := s.rest(t, &s.backoffs.load); err != nil {
		return false, err
	}
	s.progress.setError(jobChanges, reason)
	return true, loadSnapshot(t)
}

// HoldForLoad has the source keep the history that will follow its snapshot.
func (s *Session) HoldForLoad(t *background.Task) error {
	if _, err := s.measureBacklog(t); err != nil { // The backlog after the load is estimated from this size.
		return err
	}
	_, err := s.hold(t, 0)
	return err
}

// download fetches the source's snapshot, and passes its progress to report. cost is how long the source has worked.
func (s *Session) download(t *background.Task, report func(load.Progress)) (_ *load.Snapshot, cost time.Duration, _ error) {
	opts, began, rest := s.Load, t.Now(), s.target.Pacer(t)
	opts.Progress = func(p load.Progress) {
		report(p)
		rest()
	}
	snapshot, err := s.source.Snapshot(t, opts)
	if cost = t.Now().Sub(began); err != nil { // The source may have hung rather than worked.
		return nil, min(cost, maxBackoff), fmt.Errorf("fetch a snapshot: %w", err)
	}
	return snapshot, cost, nil
}

// LoadWith downloads a snapshot, and has write bring the copy to it. A complete copy serves until write calls
// BeginWriting.
func (s *Session) LoadWith(t *background.Task, write func(*load.Snapshot, load.Options) error) error {
	s.progress.setLoad(load.Progress{Stage: load.Downloading})
	began := t.Now()
	snapshot, cost, err := s.download(t, s.progress.setLoad)
	defer func() { s.backoffs.load.worked(began, t.Now(), cost) }()
	if err != nil {
		return err
	}
	defer snapshot.Close() // Only scratch space is at stake.
	if err := s.writeSnapshot(t, snapshot, write); err != nil {
		return err
	}
	return s.finishLoad(t, snapshot)
}

// loadInParts is LoadWith for a snapshot that no disk holds. write reports whether its part was the last.
func (s *Session) loadInParts(t *background.Task, write func(*load.Snapshot, load.Options) (complete bool, _ error)) error {
	began := t.Now()
	partBegan := began
	defer func() { s.backoffs.load.worked(began, t.Now(), min(t.Now().Sub(partBegan), maxBackoff)) }()
	for !s.ended() {
		partBegan = t.Now()
		if err := s.HoldForLoad(t); err != nil {
			return err
		}
		snapshot, err := s.source.Stream(t)
		if err != nil {
			return fmt.Errorf("read the source: %w", err)
		}
		complete := false
		err = s.writeSnapshot(t, snapshot, func(snapshot *load.Snapshot, opts load.Options) (err error) {
			complete, err = write(snapshot, opts)
			return err
		})
		if err := errors.Join(err, snapshot.Close()); err != nil {
			return err
		}
		if complete {
			return s.finishLoad(t, snapshot)
		}
	}
	return ErrEnded
}

// writeSnapshot tells a snapshot how it relates to the copy, and passes it to write.
func (s *Session) writeSnapshot(t *background.Task, snapshot *load.Snapshot, write func(*load.Snapshot, load.Options) error) (err error) {
	if err := s.checkMarks(t); err != nil { // The snapshot may be from after a restore.
		return err
	}
	if snapshot.Lineage, err = s.lineageOf(snapshot); err != nil {
		return fmt.Errorf("read the snapshot: %w", err)
	}
	if p := promotedFrom(s.identity, s.ClusterID); p.GetForced() {
		snapshot.Skipped = load.Skipped{After: p.Revision, Through: p.BumpedTo}
	}
	opts, pace := s.Load, loadPace{session: s}
	opts.Progress = func(p load.Progress) {
		s.progress.setLoad(p)
		pace.wait(t, p)
	}
	return write(snapshot, opts)
}

// finishLoad commits that the copy has reached a snapshot.
func (s *Session) finishLoad(t *background.Task, snapshot *load.Snapshot) error {
	s.progress.setLoad(load.Progress{})
	s.progress.setError(jobChanges, nil)
	if err := s.update(t, func(d *Draft) error {
		d.State.Mode, d.Record.Loaded, d.Record.EverLoaded, d.Record.Suspect = modeFollowing, true, true, false
		d.Record.Diverged, d.Record.Shared, d.Record.Discard, d.Record.KeysAtRisk = false, false, false, 0
		d.setAuth(snapshot.Auth)
		s.fillReport(t, d)
		return nil
	}); err != nil {
		return err
	}
	s.Logger.Info("loaded the source's snapshot", zap.Int64("revision", snapshot.Revision), zap.Int64("bytes", snapshot.Bytes))
	return nil
}

// BeginWriting commits the mode LOADING, before a load changes the copy.
func (s *Session) BeginWriting(t *background.Task) error {
	return s.update(t, func(d *Draft) error {
		d.FailPromotion("the source has compacted past this copy", s.date(t))
		d.State.Mode, d.Record.Loaded = modeLoading, false
		s.fillReport(t, d)
		return nil
	})
}
