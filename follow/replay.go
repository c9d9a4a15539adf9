package follow

import (
	"bytes"
	"fmt"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/hawser-kv/hawser/follow/load"
	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/importmark"
)

// stageBacklog is the whole of ReplaySnapshot. Unlike a load, it does not keep a promotion from being requested.
const stageBacklog load.Stage = "catching up"

// ReplaySnapshot applies the revisions of a snapshot that the copy lacks, as the events that a watch
// would have sent. The copy stays complete, so it goes on serving, and its watchers miss nothing.
// It calls begin before the first event, to copy what the polls cannot until the replay is over.
func (s *Session) ReplaySnapshot(t *background.Task, begin func(*load.Snapshot) error) error {
	defer s.progress.setLoad(load.Progress{})
	began := t.Now()
	snapshot, cost, err := s.download(t, s.showReplay)
	if s.backoffs.load.worked(began, t.Now(), cost); err != nil {
		return err
	}
	defer snapshot.Close() // Only scratch space is at stake.
	switch applied := s.writer.Revision(); {
	case snapshot.Revision < applied:
		return load.ErrOldSnapshot
	case snapshot.Compacted > applied: // The next session loads.
		return fmt.Errorf("the source is compacted at revision %d and this copy is at %d", snapshot.Compacted, applied)
	}
	s.progress.setError(jobChanges, nil)
	return s.replayVersions(t, snapshot, begin)
}

// showReplay puts the progress of a replay in the status.
func (s *Session) showReplay(p load.Progress) {
	p.Stage = stageBacklog
	s.progress.setLoad(p)
}

// replayVersions checks the copy's last event against the snapshot, and applies the later ones.
func (s *Session) replayVersions(t *background.Task, snapshot *load.Snapshot, begin func(*load.Snapshot) error) error {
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
		if !begun && witness != nil {
			err = s.checkEvent(t, witness)
		}
		if !begun && err == nil {
			begun, err = true, begin(snapshot)
		}
		if err != nil {
			return err
		}
		if last, err = s.checkOrder(batch, from, last); err != nil {
			return err
		}
		events := batch
		batch, size = nil, 0
		s.showReplay(read)
		return s.Commit(t, events, min(through, last))
	}
	err := snapshot.Versions(func(v *mvcc.Version) error {
		read.Done = min(read.Done+int64(len(v.Key)+len(v.Value)), read.Total)
		switch {
		case s.ended() || t.Stopped():
			return ErrEnded
		case v.Revision == from && snapshot.Compacted < from:
			witness = eventOf(v)
		case v.Revision > from:
			if size >= s.Load.BatchLimit() {
				if err := flush(v.Revision - 1); err != nil {
					return err
				}
			}
			batch, size = append(batch, eventOf(v)), size+len(v.Key)+len(v.Value)+load.VersionWeight
		}
		return nil
	})
	if err != nil {
		return err
	}
	return flush(snapshot.Revision)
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
