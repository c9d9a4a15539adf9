package mvcc

import (
	"errors"
	"fmt"
	"sync"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2"

	"github.com/hawser-kv/hawser/internal/durable"
	"github.com/hawser-kv/hawser/mvcc/counts"
)

// gaps holds the GC threshold of each key (R9): below it, the key's history has a gap and cannot be
// read. Thresholds only rise. A compaction raises them, and so does a snapshot from a node that has
// removed more.
type gaps struct {
	mu      sync.Mutex // held by whoever raises them
	current atomic.Pointer[Thresholds]
}

func (g *gaps) set(t Thresholds) { g.current.Store(&t) }

func (g *gaps) byKey() Thresholds { return *g.current.Load() }

// Hides reports whether a revision is below the threshold of some key in [start, end).
func (g *gaps) Hides(rev int64, start, end []byte) bool { return g.byKey().Hides(rev, start, end) }

// loadThresholds reads the thresholds of the engine.
func (r *reader) loadThresholds() error {
	base, err := ForgottenIn(r.db)
	if err != nil {
		return err
	}
	t, err := ThresholdsIn(r.db)
	r.forgotten.Store(base)
	r.gaps.set(t)
	return err
}

// raiseThresholds raises the thresholds to at least to, and the forgotten revision to at least base,
// which no key of to is below.
func (r *reader) raiseThresholds(to Thresholds, base int64, sync *pebble.WriteOptions) (err error) {
	r.gaps.mu.Lock()
	defer r.gaps.mu.Unlock()
	old := r.gaps.byKey()
	if !to.Exceeds(old) && base <= r.forgotten.Load() {
		return nil
	}
	to, base = MaxThresholds(old, to), max(base, r.forgotten.Load())
	b := r.db.NewBatch()
	defer func() { err = errors.Join(err, b.Close()) }()
	if err = StageThresholds(b, r.db, to, base); err == nil {
		err = b.Commit(sync)
	}
	if err != nil {
		return fmt.Errorf("mvcc: raise the GC thresholds: %w", err)
	}
	r.gaps.set(to)
	r.forgotten.Store(base)
	return nil
}

// Floor returns the highest GC threshold in [start, end), end empty for the end of the keyspace.
func (s *Store) Floor(start, end []byte) int64 { return s.reader.gaps.byKey().Highest(start, end) }

// visitMeta visits the rows of a name in a view of an engine.
func visitMeta(r pebble.Reader, name string, fn func(rest, row []byte) error) error {
	return counts.VisitRows(r, durable.MVCCMeta(name), fn)
}
