package follow

import (
	"errors"
	"fmt"
	"math"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/background"
	"github.com/hawser-kv/hawser/follow/ingest"
	"github.com/hawser-kv/hawser/follow/load"
	"github.com/hawser-kv/hawser/internal/timing/patience"
	"github.com/hawser-kv/hawser/mvcc"
)

// stallTimeout is how long a stream may be silent while the source is ahead. A dead connection is
// noticed sooner, by the poll of the source's revision.
const stallTimeout = time.Minute

// batchInterval lets changes gather, because a batch costs as much CPU as dozens of its revisions. It
// does not apply with forwarding, where every write waits for its batch.
const batchInterval = 25 * time.Millisecond

// stageWaiting is the pause before a repeated load.
const stageWaiting load.Stage = "waiting"

// copyChanges is the first task of a session. It starts the polls.
func (s *session) copyChanges(t *background.Task) (err error) {
	if err := s.identify(t); err != nil {
		return err
	}
	s.spawn(t, s.pollRevision)
	s.spawn(t, s.pollFences)
	if !underWay(s.record.Promotion) {
		if err := s.rest(t, &s.backoffs.apply); err != nil {
			return err
		}
	}
	defer func() {
		if s.stream != nil {
			s.stream.Close()
		}
	}()
	witnessed, err := s.prepare(t)
	if err != nil {
		return err
	}
	replayed := false
	if s.stream != nil { // A load has spooled the backlog, which then costs the source nothing.
		s.watchedBacklog = math.MaxInt64 / 2
	} else if replayed, err = s.replayBacklog(t, witnessed); err != nil {
		return err
	}
	// The stream repeats the last applied revision. Its events witness that the history is the same,
	// and old versions of etcd lose the deletes of a watch's first revision if that is compacted.
	from := s.writer.Revision()
	s.writer.saw(from, Changes{})
	if s.stream == nil {
		stream, err := s.source.Watch(t, from)
		if err != nil {
			return fmt.Errorf("watch the source: %w", err)
		}
		s.stream = stream
	}
	s.progress.setError(jobChanges, nil)
	s.live.Store(true)
	s.wake.Notify()
	s.startPolls(t)
	s.Logger.Info("following the source", zap.Int64("revision", from))
	return s.applyStream(t, from, witnessed || replayed)
}

// identify checks that the source is the cluster that was copied.
func (s *session) identify(t *background.Task) (err error) {
	s.identity, err = patience.Outlast(s.source.Identify, t)
	if err == nil || errors.Is(err, ErrDenied) {
		s.progress.heard(t.Now())
	}
	if err != nil {
		return err
	}
	if s.identity.ClusterID != s.record.SourceClusterId {
		return halt("the source is now cluster %x and was %x, so it was restored or replaced", s.identity.ClusterID, s.record.SourceClusterId)
	}
	if err := checkWritable(s.identity); err != nil {
		return err
	}
	if err := s.tendFences(t); err != nil {
		return err
	}
	_, err = s.sourceRevision(t)
	return err
}

// sourceRevision returns the source's current revision, which cannot be below the copy's.
func (s *session) sourceRevision(t *background.Task) (int64, error) {
	asked, applied := t.Now(), s.writer.Revision()
	revision, err := s.source.Revision(t)
	if err != nil {
		return 0, fmt.Errorf("read the source's revision: %w", err)
	}
	if revision < applied {
		return 0, restored(revision, applied)
	}
	s.progress.heard(t.Now())
	s.progress.sawSource(asked, revision)
	return revision, nil
}

// prepare makes the copy one that the source's stream can continue. witnessed means that the
// stream's first revision needs no check.
func (s *session) prepare(t *background.Task) (witnessed bool, err error) {
	if err := s.writer.open(t); err != nil {
		return false, err
	}
	if err := s.checkMarks(t); err != nil {
		return false, err
	}
	if s.first.State.Mode == modeLoading || s.record.Diverged {
		return true, s.load(t, nil)
	}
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
	err = fmt.Errorf("the source is compacted at revision %d and this copy is at %d, so it must load a snapshot again", compacted, applied)
	if underWay(s.record.Promotion) {
		return false, err
	}
	s.Logger.Warn("the source has compacted past this follower; loading a snapshot again", zap.Int64("compacted", compacted), zap.Int64("revision", applied))
	s.progress.setError(jobChanges, err)
	return true, s.load(t, err)
}

// load brings the copy to a snapshot of the source. A complete copy serves until that has arrived.
// The status shows the reason, which may be nil.
func (s *session) load(t *background.Task, reason error) error {
	s.progress.setLoad(load.Progress{Stage: stageWaiting})
	if err := s.rest(t, &s.backoffs.load); err != nil {
		return err
	}
	s.progress.setError(jobChanges, reason)
	endTurn, err := s.writer.awaitLoadTurn(t)
	if err != nil {
		return err
	}
	defer endTurn()
	if _, err := s.measureBacklog(t); err != nil { // The backlog after the load is estimated from this size.
		return err
	}
	if _, err := s.hold(t, 0); err != nil {
		return err
	}
	if err := s.writer.beforeLoad(t); err != nil {
		return err
	}
	opts := s.Load
	opts.Progress = s.progress.setLoad
	s.progress.setLoad(load.Progress{Stage: load.Downloading})
	began := t.Now()
	snapshot, err := s.download(t, opts)
	download := t.Now().Sub(began)
	defer func() { s.backoffs.load.worked(began, t.Now(), download) }()
	if err != nil {
		download = min(download, maxBackoff) // The source may have hung rather than worked.
		return fmt.Errorf("fetch a snapshot: %w", err)
	}
	defer snapshot.Close()                  // Only scratch space is at stake.
	if err := s.checkMarks(t); err != nil { // The snapshot may be from after a restore.
		return err
	}
	if snapshot.Lineage, err = s.lineageOf(snapshot); err != nil {
		return fmt.Errorf("read the snapshot: %w", err)
	}
	if err := s.writer.takeSnapshot(snapshot); err != nil {
		return err
	}
	if p := promotedFrom(s.identity, s.ClusterID); p.GetForced() {
		snapshot.Skipped = load.Skipped{After: p.Revision, Through: p.BumpedTo}
	}
	if err := s.update(t, func(d *draft) error {
		d.failPromotion("the source has compacted past this copy", s.date(t))
		d.state.Mode, d.record.Loaded = modeLoading, false
		s.fillReport(t, d)
		return nil
	}); err != nil {
		return err
	}
	if err := s.admitUsers(t, &snapshot.Auth); err != nil {
		return err
	}
	if err := s.writer.load(t, snapshot, opts); err != nil {
		return fmt.Errorf("load the snapshot: %w", err)
	}
	s.order.usersStored(snapshot.Auth)
	s.logAuthWarnings(snapshot.Auth)
	s.progress.setLoad(load.Progress{})
	s.progress.setError(jobChanges, nil)
	if err := s.update(t, func(d *draft) error {
		d.state.Mode, d.record.Loaded, d.record.EverLoaded, d.record.Suspect = modeFollowing, true, true, false
		d.record.Diverged, d.record.Shared, d.record.Discard, d.record.KeysAtRisk = false, false, false, 0
		d.setAuth(snapshot.Auth)
		s.fillReport(t, d)
		return nil
	}); err != nil {
		return err
	}
	s.Logger.Info("loaded the source's snapshot", zap.Int64("revision", snapshot.Revision), zap.Int64("bytes", snapshot.Bytes))
	return nil
}

// download fetches the source's snapshot at the copy's pace.
func (s *session) download(t *background.Task, opts load.Options) (*load.Snapshot, error) {
	report, rest := opts.Progress, s.writer.pacer(t)
	opts.Progress = func(p load.Progress) {
		report(p)
		rest()
	}
	return s.source.Snapshot(t, opts)
}

// applyStream applies everything that has arrived as one batch, so batches grow with the rate.
func (s *session) applyStream(t *background.Task, from int64, witnessed bool) error {
	last, heard := from, t.Now()
	for !s.ended() {
		changes, err := s.stream.Next(t, time.Second)
		if err != nil {
			return fmt.Errorf("watch the source: %w", err)
		}
		s.writer.saw(from, changes)
		applied, events := s.writer.Revision(), changes.Events
		if len(events) > 0 || changes.Through > applied {
			s.progress.heard(t.Now()) // An overloaded source can commit while its reads time out.
		}
		if len(events) > 0 || changes.Through > applied || !s.progress.behind(applied) {
			heard = t.Now()
		} else if t.Now().Sub(heard) > stallTimeout {
			return errors.New("the source has newer revisions, but its watch does not send them")
		}

		repeated := 0
		for repeated < len(events) && events[repeated].Kv.ModRevision <= from {
			repeated++
		}
		if repeated > 0 && changes.Through >= from && !witnessed {
			if err := s.checkEvent(t, events[repeated-1]); err != nil {
				return err
			}
		}
		if events = events[repeated:]; len(events) == 0 && changes.Through <= applied {
			continue
		}
		if last, err = s.checkOrder(events, from, last); err != nil {
			return err
		}
		if err := s.awaitUsers(t, events); err != nil {
			return err
		}
		if err := s.apply(t, events, max(changes.Through, applied)); err != nil {
			return err
		}
		s.writer.gather(t, heard)
	}
	return nil
}

// apply commits events, as ingest.Writer.Apply does, and wakes the tasks that wait for them.
func (s *session) apply(t *background.Task, events []*mvccpb.Event, through int64) error {
	s.leaseChecks.note(events)
	if err := s.writer.Apply(t, events, through); err != nil {
		// A full disk lasts, and each session has the source count its keys and scan its history.
		if !errors.Is(err, ingest.ErrDeposed) {
			s.backoffs.apply.worked(t.Now(), t.Now(), 0)
		}
		return fmt.Errorf("apply the source's changes: %w", err)
	}
	if len(events) > 0 {
		s.lastKey.Store(&events[len(events)-1].Kv.Key)
	}
	s.awaiters.notify()
	return nil
}

// checkOrder finds revisions that an etcd source has left out, and returns the last event's.
func (s *session) checkOrder(events []*mvccpb.Event, from, last int64) (int64, error) {
	for _, e := range events {
		revision := e.Kv.ModRevision
		if revision < last || revision > last+1 && !s.identity.Hawser {
			// A compaction can cause this in old versions of etcd. The next session then loads again.
			return 0, fmt.Errorf("the source's watch from revision %d sent revision %d after %d", from, revision, last)
		}
		last = revision
	}
	return last, nil
}
