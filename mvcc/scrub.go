package mvcc

import (
	"bytes"
	"errors"

	"github.com/cockroachdb/pebble/v2"

	"github.com/hawser-kv/hawser/mvcc/counts"
)

// ErrScrubLater says that a scrub met a concurrent change, or needs a newer revision.
var ErrScrubLater = errors.New("mvcc: the scrub must be repeated later")

// Scrubber compares the store's derived state with the versions and repairs it, while reads and
// writes go on. It reports each difference to Host.OnMismatch. It is safe for concurrent use.
type Scrubber struct{ s *Store }

// Distrusted returns the spans whose counts are known to be wrong. Reads scan there until a Step
// has rebuilt them.
func (sc Scrubber) Distrusted() (spans []Access) {
	for _, p := range sc.s.counts.index.Distrusted() {
		spans = append(spans, Access{Start: p.Start, End: p.End})
	}
	return spans
}

// Step scrubs the first keys of [from, end), about one run of the counts. The span belongs to one
// replica, whose changes up to the revision complete are applied and committed. An empty end is the
// end of the keyspace. pause is called between slices of work.
//
// It returns the key to continue from, or nil at the end, and the number of differences, which is
// valid with an error too. A *KeyError says that versions are unreadable.
func (sc Scrubber) Step(from, end []byte, complete int64, pause func() error) (next []byte, found int, err error) {
	return sc.step(from, end, complete, pause, false)
}

// step is Step. Unless it is the last, a repaired row has it repeated.
func (sc Scrubber) step(from, end []byte, complete int64, pause func() error, last bool) (next []byte, found int, err error) {
	s := sc.s
	if len(end) == 0 {
		end = nil
	}
	if emptyInterval(from, end) {
		return nil, 0, nil
	}
	// Verify refuses a span that is being replaced, and the repairs notice a replacement that begins later.
	repairs := sc.newRepairs(pause)
	defer repairs.close()
	next, differed, err := s.counts.index.Verify(from, complete, s.counts.keys())
	if differed {
		found++
	}
	switch {
	case errors.Is(err, counts.ErrUnsettled):
		return nil, found, ErrScrubLater
	case err != nil:
		return nil, found, &KeyError{Key: from, Err: err}
	case next == nil || emptyInterval(next, end):
		next = nil
	default:
		end = next
	}
	err = s.reader.withSpan(from, end, func(c *cursor) error { return scrubRows(repairs, c, from, complete) })
	if found += repairs.found; err != nil || last || repairs.found == 0 {
		return next, found, err
	}
	// The counts may have been rebuilt from a head row that was wrong, also by an earlier step in this run.
	_, again, err := sc.step(from, end, complete, pause, true)
	return next, found + again, err
}

// Shared scrubs what no walk over versions can reach. It removes event rows that have no version,
// and empties the recent versions. resolved returns the revision up to which the
// replica of a key is complete, or 0 if no replica serves the key.
func (sc Scrubber) Shared(resolved func(key []byte) int64, pause func() error) (found int, err error) {
	last, err := sc.s.lastRevision()
	if err != nil {
		return 0, err
	}
	lower, upper := EventSpan(0, last)
	for lower != nil {
		repairs := sc.newRepairs(nil)
		lower, err = scrubEvents(repairs, lower, upper, resolved)
		repairs.close()
		found += repairs.found
		if err == nil {
			err = pause()
		}
		if err != nil {
			return found, err
		}
	}
	sc.s.recent.clear()
	return found, nil
}

// scrubEvents checks one slice of the event rows in [lower, upper), and returns the next one's start.
func scrubEvents(r *repairs, lower, upper []byte, resolved func(key []byte) int64) (next []byte, err error) {
	s := r.s
	c, err := s.reader.openCursor(lower, upper, false)
	if err != nil {
		return nil, err
	}
	// The versions are read afterwards, so they include all that is resolved now.
	var rows []namedVersion
	ok := c.it.First()
	for size := 0; ok && size < scrubSliceBytes; ok = c.it.Next() {
		rev, sub, key, err := splitEventKey(c.it.Key())
		if err != nil {
			return nil, s.reader.releaseAfter(c, err)
		}
		size += len(key) + lookupBytes(len(rows) > 0 && closelyFollows(key, rows[len(rows)-1].key))
		if rev <= resolved(key) && s.counts.index.Valid(key) {
			rows = append(rows, namedVersion{key: bytes.Clone(key), rev: rev, sub: sub})
		}
	}
	if ok {
		next = bytes.Clone(c.it.Key())
	}
	if err := s.reader.release(c); err != nil {
		return nil, err
	}
	if c, err = s.reader.openCursor(nil, nil, true); err != nil {
		return nil, err
	}
	defer func() { err = s.reader.releaseAfter(c, err) }()
	versions := rowFinder{it: c.it}
	for i, e := range rows {
		c.seek = appendVersionKey(c.seek[:0], e.key, e.rev, e.sub)
		if versions.find(c.seek, i > 0 && closelyFollows(e.key, rows[i-1].key)) {
			continue
		}
		if err := c.it.Error(); err != nil {
			return nil, &KeyError{Key: e.key, Err: err}
		}
		// A replica that has left and returned finds its old event rows before it writes their tombstones.
		if start, end := interval(e.key, nil); e.rev > s.Floor(start, end) && c.pending.from(start, end, 0) > e.rev {
			r.delete(MismatchEvents, e.key, "an event has no version", appendEventKey(nil, e.rev, e.sub, e.key))
		}
	}
	if err = r.commit(); errors.Is(err, ErrScrubLater) {
		return lower, nil
	}
	return next, err
}

// A scrub pauses after scrubSliceBytes. A row and a seek count as the bytes that take as long to read.
const (
	scrubSliceBytes = 64 << 10
	scrubRowBytes   = 128
	scrubSeekBytes  = 1 << 10
)

// lookupBytes is the cost of finding a row, which is a step if it is near the previous one.
func lookupBytes(near bool) int {
	if near {
		return scrubRowBytes
	}
	return scrubSeekBytes
}

// repairs collects the corrections of a scrub, and commits them slice by slice. They need no lock
// against writers: each is true of a version for good, and readers take outdated rows as hints.
type repairs struct {
	s            *Store
	pause        func() error
	replacements int64  // of the store, before anything was read
	indexEpoch   uint64 // likewise
	batch        *pebble.Batch
	staged       []Mismatch
	err          error // of staging
	found        int
	work         int // bytes since the last pause
}

func (sc Scrubber) newRepairs(pause func() error) *repairs {
	return &repairs{s: sc.s, pause: pause, replacements: sc.s.replacements.Load(), indexEpoch: sc.s.reader.indexEpoch.Load(), batch: sc.s.db.NewBatch()}
}

func (r *repairs) close() { _ = r.batch.Close() } // committed or given up

func (r *repairs) note(kind MismatchKind, key []byte, detail string) {
	start, end := interval(key, nil)
	r.staged = append(r.staged, Mismatch{Kind: kind, Start: start, End: end, Detail: detail})
}

func (r *repairs) set(kind MismatchKind, key []byte, detail string, rowKey, row []byte) {
	r.note(kind, key, detail)
	r.err = errors.Join(r.err, r.batch.Set(rowKey, row, nil))
}

func (r *repairs) delete(kind MismatchKind, key []byte, detail string, rowKey []byte) {
	r.note(kind, key, detail)
	r.err = errors.Join(r.err, r.batch.Delete(rowKey, nil))
}

// maybePause ends a full slice.
func (r *repairs) maybePause() error {
	if r.work < scrubSliceBytes {
		return nil
	}
	r.work = 0
	if err := r.commit(); err != nil {
		return err
	}
	return r.pause()
}

// commit carries out and reports the staged repairs.
func (r *repairs) commit() error {
	s := r.s
	switch {
	case !s.reader.indexIntactSince(r.indexEpoch):
		return ErrReindexing
	case r.err != nil || len(r.staged) == 0:
		return r.err
	case s.replacements.Load() != r.replacements:
		return ErrScrubLater
	}
	if err := r.batch.Commit(pebble.NoSync); err != nil {
		return err
	}
	s.recent.clear() // it may have learned from a wrong head row
	s.compaction.again(nil, nil)
	for _, m := range r.staged {
		s.onMismatch(m)
	}
	r.found, r.staged = r.found+len(r.staged), nil
	r.batch.Reset()
	return nil
}
