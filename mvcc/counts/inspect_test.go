package counts

import (
	"unsafe"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
)

// Runs returns the number of runs.
func (x *Index) Runs() int {
	x.mu.RLock()
	defer x.mu.RUnlock()
	n := 0
	for _, p := range x.mu.dir.pages {
		n += len(p.runs)
	}
	return n
}

// newest returns the revision of the newest entry, 0 if there is none.
func (h *history) newest() int64 {
	if h.tailRev != 0 {
		return h.tailRev
	}
	return h.packedRev
}

// Forgotten returns the revision up to which the history of all keys is folded.
func (x *Index) Forgotten() int64 {
	x.mu.RLock()
	defer x.mu.RUnlock()
	return x.mu.forgotten
}

// New returns the index of an empty keyspace, on an engine of its own.
func New(opts Options) *Index {
	db, err := pebble.Open("db", &pebble.Options{FS: vfs.NewMem(), Logger: quiet{}})
	if err != nil {
		panic(err)
	}
	x, err := Load(db, 0, quietHost, opts)
	if err != nil {
		panic(err)
	}
	x.mu.foreignRows = true
	x.mu.dir = newDirectory([]*run{newRun(nil, x.runKeys)}, x.mu.dir.pageRuns)
	return x
}

// Stats describes the size of an Index.
type Stats struct {
	Runs     int
	LiveKeys int64
	// HistoryBytes is the memory of the packed histories, PendingSplits the
	// number of runs that wait for Maintain.
	HistoryBytes  int64
	PendingSplits int
}

// Stats walks over all runs.
func (x *Index) Stats() (s Stats) {
	s.Runs, s.PendingSplits = x.Size()
	x.mu.RLock()
	defer x.mu.RUnlock()
	x.mu.dir.each(span{}, func(_ *page, r *run, _ []byte) {
		s.LiveKeys += r.count
		s.HistoryBytes += int64(cap(r.hist.packed)) + int64(cap(r.hist.marks))*int64(unsafe.Sizeof(mark{}))
	})
	return s
}

// noThresholds are those of a store that has removed no history.
type noThresholds struct{}

func (noThresholds) Hides(int64, []byte, []byte) bool { return false }

// quietHost has no LSM tombstones, and ignores mismatches.
var quietHost = Host{
	HasTombstones: func(_, _ []byte, _ int64) bool { return false },
	OnMismatch:    func(_, _ []byte, _ string) {},
}

// OnMismatch replaces the function of the host.
func (x *Index) OnMismatch(report func(start, end []byte, detail string)) { x.host.OnMismatch = report }
