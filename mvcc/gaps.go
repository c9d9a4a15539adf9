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
	current atomic.Pointer[thresholds]
}

// thresholds are the same revisions by user key, and by the prefix of version keys.
type thresholds struct{ byKey, byPrefix Thresholds }

func (g *gaps) set(t Thresholds) {
	g.current.Store(&thresholds{t, t.Rekey(func(key []byte) []byte { return appendVersionPrefix(nil, key) })})
}

func (g *gaps) byKey() Thresholds { return g.current.Load().byKey }

// Hides reports whether a revision is below the threshold of some key in [start, end).
func (g *gaps) Hides(rev int64, start, end []byte) bool { return g.byKey().Hides(rev, start, end) }

// hides reports whether a revision is below the threshold of some version key in [lower, upper).
func (g *gaps) hides(rev int64, lower, upper []byte) bool {
	return g.current.Load().byPrefix.Hides(rev, lower, upper)
}

// floor returns the highest threshold of the version keys in [lower, upper). nil is no bound.
func (g *gaps) floor(lower, upper []byte) int64 {
	return g.current.Load().byPrefix.Highest(lower, upper)
}

// floorOf returns the threshold of the key with a prefix.
func (g *gaps) floorOf(prefix []byte) int64 { return g.current.Load().byPrefix.At(prefix) }

// loadThresholds reads the thresholds of the engine.
func (r *reader) loadThresholds() error {
	base, err := ForgottenIn(r.db)
	if err != nil {
		return err
	}
	t, err := LoadThresholds(r.db)
	r.forgotten.Store(base)
	r.gaps.set(t)
	return thresholdsError(err)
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
	if err := StageThresholds(b, r.db, to, base); err != nil {
		return thresholdsError(err)
	}
	if err := b.Commit(sync); err != nil {
		return fmt.Errorf("mvcc: raise the GC thresholds: %w", err)
	}
	r.gaps.set(to)
	r.forgotten.Store(base)
	return nil
}

func thresholdsError(err error) error {
	switch {
	case errors.Is(err, ErrMalformedThresholds):
		return fmt.Errorf("%w: %w", errCorruptRow, err)
	case err != nil:
		return fmt.Errorf("mvcc: %w", err)
	}
	return nil
}

// Floor returns the highest GC threshold in [start, end), end empty for the end of the keyspace.
func (s *Store) Floor(start, end []byte) int64 { return s.reader.gaps.byKey().Highest(start, end) }

// ForgottenIn is Store.Forgotten in a view of an engine.
func ForgottenIn(r pebble.Reader) (int64, error) {
	base, err := loadBaseThreshold(r)
	return base, thresholdsError(err)
}

// ThresholdsIn returns the GC thresholds in a view of an engine. A malformed row is corruption.
func ThresholdsIn(db pebble.Reader) (Thresholds, error) {
	t, err := LoadThresholds(db)
	return t, thresholdsError(err)
}

// PendingIn reports whether a deletion that touches [start, end) is pending in a view of an engine.
func PendingIn(db pebble.Reader, start, end []byte) (pending bool, err error) {
	err = visitMeta(db, pendingName, func(rest, row []byte) error {
		d, err := decodePending(rest, row)
		pending = pending || err == nil && d.touches(start, end)
		return err
	})
	return pending, err
}

// visitMeta visits the rows of a name in a view of an engine.
func visitMeta(r pebble.Reader, name string, fn func(rest, row []byte) error) error {
	return counts.VisitRows(r, durable.MVCCMeta(name), fn)
}
