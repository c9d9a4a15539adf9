package load

import (
	"cmp"
	"encoding/binary"
	"errors"
	"math"
	"slices"

	"github.com/hawser-kv/hawser/backup"
	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/internal/scratch"
	"github.com/hawser-kv/hawser/mvcc"
)

// A snapshot that no disk holds is loaded in parts. Each reads the source's current state anew, and keeps as many of the
// oldest revisions that the follower lacks as fit into scratch space. To the next part, that is an interrupted load.

const (
	// placeBytes is the length of a revision and a sub-revision, and rowBytes about what a sorted version takes beside its key and value.
	placeBytes, rowBytes = 12, 48
	// A part needs scratchFactor times its size, since this node may get all of it as data too.
	scratchFactor = 2.5
	// samplesPerBatch sets how exact the size of a part is.
	samplesPerBatch = 16
)

var errUnordered = errors.New("the source does not send its keys in order, and its snapshot does not fit on a disk; upgrade the source")

// Streamed returns a snapshot for LoadPart, which closes the source when it is closed.
func Streamed(source *backup.Source, users SnapshotAuth) *Snapshot {
	s := &Snapshot{Revision: source.Revision, Compacted: source.Compacted, Floors: source.Floors, Auth: users, release: source.Close}
	s.ByKey = func(visit func(*mvcc.Version) error) error {
		err := source.Versions(visit)
		s.Leases = leasesOf(source.LeaseList())
		return err
	}
	return s
}

// Parts is the progress of a load in parts. Its zero value is the start.
type Parts struct {
	// through is the last revision of the next part. The first part has none, and only measures.
	through int64
	// bytes is the size of the last snapshot.
	bytes int64
}

// LoadPart is Load for the next part, from a snapshot that has ByKey. It reports whether the load is complete.
func (p *Parts) LoadPart(t *background.Task, w Writer, s *Snapshot, opts Options) (complete bool, _ error) {
	applied := w.Revision()
	through := min(max(p.through, applied), s.Revision)
	kept := &window{sorter: opts.newSorter(), after: applied, through: through, period: int64(max(opts.BatchLimit()/samplesPerBatch, 1))}
	defer kept.sorter.Close() // Only scratch space is at stake.
	part := *s
	part.Versions, part.Bytes = kept.each, p.bytes
	part.ByKey = func(visit func(*mvcc.Version) error) error {
		err := s.ByKey(func(v *mvcc.Version) error { return cmp.Or(kept.add(v), visit(v)) })
		part.Leases = s.Leases
		return err
	}
	if p.through > 0 && s.Lineage == Restored { // The first part has judged what the source has lost.
		part.Lineage = Accepted
	}
	if err := loadThrough(t, w, &part, through, opts); err != nil {
		return false, err
	}
	_ = kept.sorter.Close() // Its space counts for the next part.
	p.through, p.bytes = kept.nextThrough(opts), kept.seenBytes
	return through == s.Revision, nil
}

// window sorts the versions above one revision and up to another, and finds out how the later ones are distributed.
type window struct {
	sorter         *scratch.Sorter
	after, through int64
	key, row       []byte
	seenBytes      int64
	// samples has the revision of one in period bytes of the later versions. unsampled counts the bytes since the last.
	samples           []int64
	period, unsampled int64
}

func (w *window) add(v *mvcc.Version) error {
	w.seenBytes += int64(len(v.Key) + len(v.Value))
	w.weigh(v.Revision, len(v.Key)+len(v.Value))
	if v.Number > 1 { // It may need a placeholder.
		w.weigh(v.CreateRevision, len(v.Key))
	}
	if v.Revision <= w.after || v.Revision > w.through {
		return nil
	}
	w.key = binary.BigEndian.AppendUint32(binary.BigEndian.AppendUint64(w.key[:0], uint64(v.Revision)), v.Sub)
	w.key, w.row = v.AppendRow(w.key, w.row[:0])
	return w.sorter.Add(w.key, w.row)
}

// weigh counts a record that a later part will sort.
func (w *window) weigh(revision int64, bytes int) {
	if revision <= w.through {
		return
	}
	for w.unsampled += int64(bytes + rowBytes); w.unsampled >= w.period; w.unsampled -= w.period {
		w.samples = append(w.samples, revision)
	}
}

// each implements Snapshot.Versions.
func (w *window) each(visit func(*mvcc.Version) error) error {
	var v mvcc.Version
	return w.sorter.Each(func(key, row []byte) error {
		if err := v.DecodeRow(key[placeBytes:], row); err != nil {
			return err
		}
		return visit(&v)
	})
}

// nextThrough returns the last revision of the largest next part that fits. It is above this one's.
func (w *window) nextThrough(opts Options) int64 {
	inMemory := int64(opts.sortLimit()/4) / w.period // A sort spills at half of its limit, and the samples are inexact.
	fitting := int64(len(w.samples))
	for fitting > inMemory && opts.Space.Require(int64(scratchFactor*float64(fitting*w.period))) != nil {
		fitting -= max(fitting/8, 1)
	}
	if fitting == int64(len(w.samples)) {
		return math.MaxInt64
	}
	slices.Sort(w.samples)
	return w.samples[max(fitting-1, 0)]
}
