package counts

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"math"
	"slices"

	"github.com/cockroachdb/pebble/v2"

	"github.com/hawser-kv/hawser/internal/durable"
)

// Load reads the index from an engine whose forgotten revision is given. The caller then calls Recover.
// The index commits to the engine what no batch of Apply carries.
//
// With an error of corruption, such as ErrCorrupt, the index is usable too: it distrusts the runs
// that are affected, or all keys if the rows do not say which those are.
func Load(engine *pebble.DB, forgotten int64, host Host, opts Options) (*Index, error) {
	x := &Index{runKeys: cmp.Or(max(int64(opts.RunKeys), 0), DefaultRunKeys), opts: opts, engine: engine, host: host}
	x.mu.forgotten = forgotten
	stored, err := hasRows(engine, rowsPrefix)
	var earlier bool
	var l loader
	var invalid []span
	switch {
	case err != nil:
	case stored:
		err = l.load(engine)
		if err == nil {
			invalid, err = loadInvalid(engine)
		}
	default:
		earlier, err = hasRows(engine, checkpointPrefix)
	}
	if err != nil && !pebble.IsCorruptionError(err) {
		return nil, err
	}
	if err != nil || !stored {
		x.mu.foreignRows = earlier || err != nil
		l.runs, invalid = []*run{{doubt: 1, uncounted: err != nil}}, nil
	} else {
		x.mu.corruptRows = l.corruption != nil
		x.mu.lostIDs = l.lostIDs
		err = l.corruption
	}
	x.adopt(l.runs, invalid)
	return x, err
}

// adopt makes the index of stored runs. Those that overlap an invalid span are distrusted.
func (x *Index) adopt(runs []*run, invalid []span) {
	d := &x.mu.dir
	*d = newDirectory(runs, max(cmp.Or(x.opts.PageRuns, maxPageRuns), 2))
	x.mu.invalid.open = invalid
	for _, s := range invalid {
		d.each(s, func(_ *page, r *run, _ []byte) { r.doubt = 1 })
	}
	for _, p := range d.pages {
		for _, r := range p.runs {
			x.mu.lastID = max(x.mu.lastID, r.id)
			r.ignoreUpTo, r.settled, r.splitAt = r.asOf, r.asOf, x.runKeys+1
			switch {
			case r.asOf == 0 && r.count == 0:
				r.chunks.current = false
			case r.chunks.current:
				r.loaded = max(r.chunks.sealed, noHistory)
			default:
				r.loaded = max(r.asOf, noHistory)
			}
			x.cutterLocked().fold(r)
			x.maybeQueueSplit(r)
		}
		p.sum()
	}
}

// loader reads the runs in key order. A run is distrusted if it has no readable count row, or if the
// start row after it is unreadable, whose keys it takes over.
type loader struct {
	runs []*run
	byID map[uint64]*run
	// widened are the runs before unreadable start rows.
	widened []*run
	// lostIDs are the runs of which only one row is readable.
	lostIDs []uint64
	// corruption is the first that was skipped.
	corruption error
}

// load returns an error of corruption only if it cannot tell which runs are affected.
func (l *loader) load(engine pebble.Reader) error {
	l.byID = map[uint64]*run{}
	if err := salvage(engine, durable.MVCCMeta(startPrefix), l.addStart, l.skipStart); err != nil {
		return err
	}
	if len(l.runs) == 0 || len(l.runs[0].start) != 0 {
		return fmt.Errorf("%w: the first run is missing", ErrCorrupt)
	}
	if err := salvage(engine, durable.MVCCMeta(countPrefix), l.addCount, l.skip); err != nil {
		return err
	}
	if len(l.lostIDs) > 0 && len(l.widened) == 0 {
		return fmt.Errorf("%w: run %d has no start", ErrCorrupt, l.lostIDs[0])
	}
	for _, r := range l.runs {
		if r.distrusted() && l.corruption != nil {
			l.lostIDs = append(l.lostIDs, r.id)
		}
	}
	for _, r := range l.widened {
		r.doubt = 1
	}
	for _, r := range l.runs {
		r.uncounted = r.distrusted()
	}
	return nil
}

func (l *loader) skip(err error) { l.corruption = cmp.Or(l.corruption, err) }

func (l *loader) skipStart(err error) {
	l.skip(err)
	if len(l.runs) == 0 {
		l.runs = []*run{{}}
	}
	l.widened = append(l.widened, l.runs[len(l.runs)-1])
}

func (l *loader) addStart(start, row []byte) {
	var boundary, id int64
	ok := decodeRow(row, &boundary, &id)
	twin := l.byID[uint64(id)]
	if twin != nil {
		l.widened = append(l.widened, twin) // either of the two may be wrong
	}
	if !ok || boundary > 1 || id == 0 || twin != nil || len(start) == 0 && len(l.runs) > 0 {
		l.skipStart(fmt.Errorf("%w: run %q: %x", ErrCorrupt, start, row))
		return
	}
	r := &run{start: slices.Clone(start), boundary: boundary == 1, doubt: 1}
	r.id = uint64(id)
	l.byID[r.id] = r
	l.runs = append(l.runs, r)
}

func (l *loader) addCount(name, row []byte) {
	id, n := binary.Uvarint(name)
	if n != len(name) || id == 0 || id > math.MaxInt64 || name[n-1] == 0 {
		l.skip(fmt.Errorf("%w: count %x", ErrCorrupt, name))
		return
	}
	r := l.byID[id]
	if r == nil {
		l.lostIDs = append(l.lostIDs, id)
		return
	}
	rest, ok := cutRow(row, &r.asOf, &r.count, &r.weight)
	if !ok || len(rest) > 0 && !r.loadHistory(rest) {
		l.skip(fmt.Errorf("%w: count %x: %x", ErrCorrupt, name, row))
		return
	}
	r.doubt = 0
}

func loadInvalid(engine pebble.Reader) (invalid []span, err error) {
	err = VisitRows(engine, durable.MVCCMeta(invalidPrefix), func(rest, row []byte) error {
		s, ok := decodeSpan(rest)
		if !ok || !decodeRow(row) {
			return fmt.Errorf("%w: invalid span %x", ErrCorrupt, rest)
		}
		invalid = append(invalid, s)
		return nil
	})
	return invalid, err
}
