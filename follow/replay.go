package follow

import (
	"bytes"
	"cmp"
	"fmt"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/hawser-kv/hawser/background"
	"github.com/hawser-kv/hawser/follow/load"
	"github.com/hawser-kv/hawser/internal/tenancy/importmark"
	"github.com/hawser-kv/hawser/mvcc"
)

// stageBacklog is the whole of replaySnapshot. Unlike a load, it does not keep a promotion from being requested.
const stageBacklog load.Stage = "catching up"

const (
	replayBatchBytes = 4 << 20
	// eventBytes approximates the memory of an event besides its key and value.
	eventBytes = 256
)

// replaySnapshot applies the revisions of a snapshot that the copy lacks, as the events that a watch
// would have sent. The copy stays complete, so it goes on serving, and its watchers miss nothing.
func (s *session) replaySnapshot(t *background.Task) error {
	opts := s.Load
	opts.Progress = func(p load.Progress) {
		p.Stage = stageBacklog
		s.progress.setLoad(p)
	}
	opts.Progress(load.Progress{})
	defer s.progress.setLoad(load.Progress{})
	endTurn, err := s.writer.awaitLoadTurn(t)
	if err != nil {
		return err
	}
	defer endTurn()
	began := t.Now()
	snapshot, err := s.download(t, opts)
	download := t.Now().Sub(began)
	if err != nil {
		s.backoffs.load.worked(began, t.Now(), min(download, maxBackoff)) // The source may have hung rather than worked.
		return fmt.Errorf("fetch a snapshot: %w", err)
	}
	defer snapshot.Close() // Only scratch space is at stake.
	s.backoffs.load.worked(began, t.Now(), download)
	switch applied := s.writer.Revision(); {
	case snapshot.Revision < applied:
		return load.ErrOldSnapshot
	case snapshot.Compacted > applied: // The next session loads.
		return fmt.Errorf("the source is compacted at revision %d and this copy is at %d", snapshot.Compacted, applied)
	}
	s.progress.setError(jobChanges, nil)
	return s.replayVersions(t, snapshot, opts)
}

// replayVersions checks the copy's last event against the snapshot, and applies the later ones.
func (s *session) replayVersions(t *background.Task, snapshot *load.Snapshot, opts load.Options) error {
	var (
		from    = s.writer.Revision()
		last    = from
		witness *mvccpb.Event
		batch   []*mvccpb.Event
		size    int
		begun   bool
		read    = load.Progress{Total: snapshot.Bytes}
	)
	flush := func(through int64) (err error) {
		if !begun {
			if begun, err = true, s.beginReplay(t, snapshot, witness); err != nil {
				return err
			}
		}
		if last, err = s.checkOrder(batch, from, last); err != nil {
			return err
		}
		events := batch
		batch, size = nil, 0
		opts.Progress(read)
		return s.apply(t, events, min(through, last))
	}
	err := snapshot.Versions(func(v *mvcc.Version) error {
		read.Done = min(read.Done+int64(len(v.Key)+len(v.Value)), read.Total)
		switch {
		case s.ended() || t.Stopped():
			return errEnded
		case v.Revision == from && snapshot.Compacted < from:
			witness = eventOf(v)
		case v.Revision > from:
			if size >= cmp.Or(opts.BatchBytes, replayBatchBytes) {
				if err := flush(v.Revision - 1); err != nil {
					return err
				}
			}
			batch, size = append(batch, eventOf(v)), size+len(v.Key)+len(v.Value)+eventBytes
		}
		return nil
	})
	if err != nil {
		return err
	}
	return flush(snapshot.Revision)
}

// beginReplay checks the witness, which may be nil, and then copies what the polls cannot until the
// replay is over. Users come before keys, so that the data is never less protected than at the source.
func (s *session) beginReplay(t *background.Task, snapshot *load.Snapshot, witness *mvccpb.Event) error {
	if witness != nil {
		if err := s.checkEvent(t, witness); err != nil {
			return err
		}
	}
	if _, err := s.writer.storeAuth(t, snapshot.Auth); err != nil {
		return err
	}
	return s.writer.SetLeases(t, snapshot.Leases)
}

// eventOf returns an event that shares no memory with the version.
func eventOf(v *mvcc.Version) *mvccpb.Event {
	kv := &mvccpb.KeyValue{Key: bytes.Clone(v.Key), ModRevision: v.Revision}
	if v.Tombstone {
		return &mvccpb.Event{Type: mvccpb.Event_DELETE, Kv: kv}
	}
	kv.Value, kv.CreateRevision, kv.Version, kv.Lease = bytes.Clone(v.Value), v.CreateRevision, v.Number, v.Lease
	v.Origin.Mark(kv)
	importmark.SetSource(kv, v.SourceRevision)
	return &mvccpb.Event{Kv: kv}
}
