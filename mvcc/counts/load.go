package counts

import (
	"errors"
	"fmt"
	"math"
	"slices"

	"github.com/cockroachdb/pebble/v2"

	"github.com/hawser-kv/hawser/mvcc/keys"
)

// Load reads the index from an engine whose forgotten revision is given. The caller then calls Recover.
// No event needs to be replayed, so replayFrom is math.MaxInt64. If the engine is a DB, the index
// commits to it what no batch of Apply carries.
//
// With an error of corruption, such as ErrCorrupt, the index is usable too: Recover counts all keys.
func Load(engine pebble.Reader, forgotten int64, opts Options) (x *Index, replayFrom int64, err error) {
	x = New(opts)
	x.mu.forgotten = forgotten
	x.engine, _ = engine.(*pebble.DB)
	intact, found, err := checkDecoy(engine)
	var runs []*run
	var invalid []span
	switch {
	case err != nil:
	case intact:
		if runs, err = loadRuns(engine); err == nil {
			invalid, err = loadInvalid(engine)
		}
	case !found:
		err = visit(engine, keys.MVCCMeta(rowsPrefix), func(_, _ []byte) error { found = true; return nil })
	}
	if err != nil && !pebble.IsCorruptionError(err) {
		return nil, 0, err
	}
	if err != nil || !intact {
		x.mu.foreignRows = found || err != nil
		runs, invalid = []*run{{doubt: 1}}, nil
	} else {
		x.mu.foreignRows, x.mu.hasDecoy = false, true
	}
	x.adopt(runs, invalid)
	return x, math.MaxInt64, err
}

// adopt makes the index of stored runs. Those that overlap an invalid span are distrusted.
func (x *Index) adopt(runs []*run, invalid []span) {
	d := &x.mu.dir
	*d = newDirectory(runs, d.pageRuns)
	x.mu.invalid.open = invalid
	for _, s := range invalid {
		d.each(s, func(_ *page, r *run, _ []byte) { r.doubt = 1 })
	}
	for _, p := range d.pages {
		for _, r := range p.runs {
			x.mu.lastID = max(x.mu.lastID, r.id)
			r.ignoreUpTo, r.settled, r.splitAt = r.asOf, r.asOf, x.runKeys+1
			if r.asOf != 0 || r.count != 0 {
				r.loaded = max(r.asOf, noHistory)
			}
			x.cutterLocked().fold(r)
			x.maybeQueueSplit(r)
		}
		p.sum()
	}
}

// loadRuns reads the runs in key order. One without a count row is distrusted.
func loadRuns(engine pebble.Reader) (runs []*run, err error) {
	byCountKey := map[string]*run{}
	err = visit(engine, keys.MVCCMeta(startPrefix), func(start, row []byte) error {
		var boundary, id int64
		ok := decodeRow(row, &boundary, &id)
		key := string(appendCountKey(nil, uint64(id))[1+len(countPrefix):])
		if !ok || boundary > 1 || id == 0 || byCountKey[key] != nil {
			return fmt.Errorf("%w: run %q: %x", ErrCorrupt, start, row)
		}
		r := &run{start: slices.Clone(start), boundary: boundary == 1, doubt: 1}
		r.id, byCountKey[key], runs = uint64(id), r, append(runs, r)
		return nil
	})
	if err != nil {
		return nil, err
	}
	if len(runs) == 0 || len(runs[0].start) != 0 {
		return nil, fmt.Errorf("%w: the first run is missing", ErrCorrupt)
	}
	return runs, visit(engine, keys.MVCCMeta(countPrefix), func(id, row []byte) error {
		r := byCountKey[string(id)]
		if r == nil || !decodeRow(row, &r.asOf, &r.count, &r.weight) {
			return fmt.Errorf("%w: count %x: %x", ErrCorrupt, id, row)
		}
		r.doubt = 0
		return nil
	})
}

func loadInvalid(engine pebble.Reader) (invalid []span, err error) {
	err = visit(engine, keys.MVCCMeta(invalidPrefix), func(rest, row []byte) error {
		s, ok := decodeSpan(rest)
		if !ok || !decodeRow(row) {
			return fmt.Errorf("%w: invalid span %x", ErrCorrupt, rest)
		}
		invalid = append(invalid, s)
		return nil
	})
	return invalid, err
}

// Recover ends a load: it counts the keys of the runs whose rows cannot be trusted. Those with
// corrupt versions stay distrusted. The caller commits b before anything is applied.
func (x *Index) Recover(b *pebble.Batch, scan Scanner) error {
	x.mu.Lock()
	defer x.mu.Unlock()
	d := &x.mu.dir
	for _, s := range d.distrusted() {
		_, first := d.run(s.start)
		runs, err := x.cutterLocked().rebuild(scan, s.start, s.end)
		if pebble.IsCorruptionError(err) {
			runs = []*run{newRun(s.start, x.runKeys)}
			runs[0].doubt = 1
		} else if err != nil {
			return err
		}
		runs[0].boundary = first.boundary
		for _, r := range runs {
			r.ignoreUpTo = r.asOf
		}
		d.replaceSpan(s.start, s.end, runs)
	}
	return errors.Join(x.mu.invalid.end(b, span{}), x.stageAllLocked(b))
}
