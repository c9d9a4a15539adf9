package follow

import (
	"cmp"
	"errors"
	"fmt"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/follow/errkind"
	"github.com/hawser-kv/hawser/follow/ingest"
	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/internal/expbackoff"
	"github.com/hawser-kv/hawser/proxy/standby"
)

// stallTimeout is how long a stream may be silent while the source is ahead. A dead connection is
// noticed sooner, by the poll of the source's revision.
const stallTimeout = time.Minute

// BatchInterval lets changes gather, because a batch costs as much CPU as dozens of its revisions. It
// does not apply with forwarding, where every write waits for its batch.
const BatchInterval = 25 * time.Millisecond

// copyChanges is the first task of a session.
func (s *Session) copyChanges(t *background.Task) (err error) {
	if err := s.identify(t); err != nil {
		return err
	}
	s.spawn(t, s.pollRevision)
	s.spawn(t, s.pollFences)
	if !UnderWay(s.record.Promotion) {
		if err := s.rest(t, &s.backoffs.apply); err != nil {
			return err
		}
	}
	defer func() {
		if s.stream != nil {
			s.stream.Close()
		}
	}()
	witnessed, err := s.target.LoadCopy(t)
	if err != nil {
		return err
	}
	return s.target.Apply(t, witnessed)
}

// GoLive opens the stream, unless a load has, and starts the polls. from is the last applied revision, which the stream
// repeats. Its events witness that the history is the same, and old versions of etcd lose the deletes of a watch's
// first revision if that is compacted.
func (s *Session) GoLive(t *background.Task, from int64, compact Compactor) error {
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
	s.startPolls(t, compact)
	s.Logger.Info("following the source", zap.Int64("revision", from))
	return nil
}

// identify checks that the source is the cluster that was copied.
func (s *Session) identify(t *background.Task) (err error) {
	s.identity, err = expbackoff.Outlast(s.source.Identify, t)
	if err == nil || errors.Is(err, ErrDenied) {
		s.progress.heard(t.Now())
	}
	if err != nil {
		return err
	}
	sightingErr := s.sightSource(t)
	if s.identity.ClusterID != s.record.SourceClusterId {
		return errkind.Halt("the source is now cluster %x and was %x, so it was restored or replaced", s.identity.ClusterID, s.record.SourceClusterId)
	}
	if err := checkWritable(s.identity); err != nil {
		return err
	}
	if err := s.tendFences(t); err != nil {
		return err
	}
	_, err = s.sourceRevision(t)
	return cmp.Or(err, sightingErr)
}

// sourceRevision returns the source's current revision, which cannot be below the copy's.
func (s *Session) sourceRevision(t *background.Task) (int64, error) {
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

// ApplyStream passes everything that has arrived to apply as one batch, so batches grow with the rate. observe first
// sees each result of the stream, also the events that the copy already has.
func (s *Session) ApplyStream(t *background.Task, from int64, witnessed bool, observe func(standby.SourceChanges),
	apply func(batch standby.SourceChanges, arrived time.Time) error,
) error {
	last, heard := from, t.Now()
	for !s.ended() {
		changes, err := s.stream.Next(t, time.Second)
		if err != nil {
			return fmt.Errorf("watch the source: %w", err)
		}
		observe(changes)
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
		if len(events) > 0 {
			s.received.Store(last)
		}
		if err := apply(standby.SourceChanges{Events: events, Through: max(changes.Through, applied)}, heard); err != nil {
			return err
		}
	}
	return nil
}

// Commit writes events, as ingest.Writer.Apply does, and wakes the tasks that wait for them.
func (s *Session) Commit(t *background.Task, events []*mvccpb.Event, through int64) error {
	for _, e := range events {
		s.leaseChecks.note(e.Kv.Lease)
	}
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
func (s *Session) checkOrder(events []*mvccpb.Event, from, last int64) (int64, error) {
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
