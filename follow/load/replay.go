package load

import (
	"bytes"
	"fmt"
	"iter"
	"math"

	"github.com/hawser-kv/hawser/follow/ingest"
	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/importmark"
)

// VersionWeight approximates the size of a version or an event besides its key and value.
const VersionWeight = 256

// replay applies the snapshot's versions above the follower's revision and up to the plan's, as that edits them.
func replay(t *background.Task, w Writer, s *Snapshot, p *plan, batchBytes int, step Step) error {
	pull, stop := iter.Pull2(p.edits())
	defer stop()
	r, applied := &replayer{task: t, writer: w, pull: pull, batchBytes: batchBytes}, w.Revision()
	if err := r.nextEdit(); err != nil {
		return err
	}
	err := s.Versions(func(v *mvcc.Version) error {
		if v.Revision <= applied {
			return nil
		}
		if err := step(len(v.Key) + len(v.Value)); err != nil {
			return err
		}
		return r.take(v)
	})
	if err == nil {
		err = r.addBelow(math.MaxInt64)
	}
	if err == nil && p.through > applied {
		err = r.flush(p.through)
	}
	return err
}

// replayer merges the snapshot's versions with the plan's edits, and applies them in batches.
type replayer struct {
	task       *background.Task
	writer     Writer
	batchBytes int

	pull func() (edit, error, bool)
	// edit is the first that is not done. After the last one its revision is math.MaxInt64.
	edit edit
	// early are the edits of the phase before that wait for a free sub-revision.
	early []edit
	// free is the place after the last version.
	free mvcc.Place

	batch []mvcc.Version
	bytes int
}

func (r *replayer) nextEdit() error {
	e, err, ok := r.pull()
	if r.edit = e; !ok {
		r.edit.Revision = math.MaxInt64
	}
	return err
}

// take adds a version of the snapshot, and the edits that precede it.
func (r *replayer) take(v *mvcc.Version) error {
	if err := r.addBelow(v.Revision); err != nil {
		return err
	}
	for r.edit.Revision == v.Revision && r.edit.phase == before {
		r.early = append(r.early, r.edit)
		if err := r.nextEdit(); err != nil {
			return err
		}
	}
	own := *v
	if e := r.edit; e.Place == v.Place && e.phase == instead {
		if err := r.nextEdit(); err != nil || !e.placeholder {
			return err
		}
		own.Origin = importmark.ImportAdded
	}
	// The source made a change for each early edit and compacted it, so enough places are free.
	for ; len(r.early) > 0 && r.freeSub(v.Revision) < v.Sub; r.early = r.early[1:] {
		if err := r.add(r.early[0].version(r.freeSub(v.Revision))); err != nil {
			return err
		}
	}
	if len(r.early) > 0 && r.early[0].Sub <= v.Sub {
		return fmt.Errorf("%w: key %.200q does not lead to the source's version in revision %d", ingest.ErrDiverged, v.Key, v.Revision)
	}
	own.Key, own.Value = bytes.Clone(v.Key), bytes.Clone(v.Value)
	return r.add(own)
}

// addBelow adds the remaining edits below a revision, which all have the phase after.
func (r *replayer) addBelow(revision int64) error {
	for r.edit.Revision < revision {
		if err := r.add(r.edit.version(r.freeSub(r.edit.Revision))); err != nil {
			return err
		}
		if err := r.nextEdit(); err != nil {
			return err
		}
	}
	return nil
}

func (r *replayer) freeSub(revision int64) uint32 {
	if r.free.Revision != revision {
		return 0
	}
	return r.free.Sub
}

func (r *replayer) add(v mvcc.Version) error {
	if r.bytes >= r.batchBytes {
		if err := r.flush(v.Revision - 1); err != nil {
			return err
		}
	}
	r.batch, r.bytes = append(r.batch, v), r.bytes+len(v.Key)+len(v.Value)+VersionWeight
	r.free = mvcc.Place{Revision: v.Revision, Sub: v.Sub + 1}
	return nil
}

// flush applies the batch. The revisions up to through are complete.
func (r *replayer) flush(through int64) error {
	batch := r.batch
	r.batch, r.bytes = batch[:0], 0
	return r.writer.ApplyVersions(r.task, batch, through)
}
