package counts

import (
	"bytes"
	"cmp"
	"slices"

	"github.com/cockroachdb/pebble/v2"

	"github.com/hawser-kv/hawser/internal/durable"
)

// recall is the state of a run whose older history is needed and not in memory.
type recall struct {
	run    *run
	id     uint64
	chunks chunks
	// count is that of the run at the revision loaded.
	loaded, count int64
	// committed is a revision at which Verify can restore the history from the keys, or 0.
	committed int64
}

// recall is called with the lock of the run's page.
func (r *run) recall() *recall {
	c := &recall{run: r, id: r.id, chunks: r.chunks, loaded: r.loaded, count: r.countAt(r.loaded)}
	if r.loaded <= r.ignoreUpTo {
		c.committed = r.ignoreUpTo
	}
	return c
}

// chunkReader answers counts from chunks, through one iterator.
type chunkReader struct {
	x  *Index
	it *pebble.Iterator // nil until it is needed
	// keepAll ignores the runs' shares of memory.
	keepAll bool
	entries []entry
}

func (cr *chunkReader) close() {
	if cr.it != nil {
		_ = cr.it.Close() // a failed read has been answered from the keys
	}
}

// countAt returns the count of a whole run at rev, and restores its history from there on if that fits.
// ok is false if a chunk is unreadable, not committed yet or already replaced.
func (cr *chunkReader) countAt(c *recall, rev int64) (n int64, ok bool) {
	from, ok := cr.read(c, rev)
	if !ok {
		return 0, false
	}
	n = c.count
	for _, e := range cr.entries {
		n -= e.delta
	}
	cr.restore(c, from)
	return n, true
}

// read collects the entries in (rev, c.loaded], newest first. There are no others above the revision from.
func (cr *chunkReader) read(c *recall, rev int64) (from int64, ok bool) {
	if !c.chunks.reach(rev) || !cr.open() {
		return 0, false
	}
	cr.entries = cr.entries[:0]
	end := c.chunks.sealed
	for number := c.chunks.next - 1; end > rev; number-- {
		var last int64
		rest, ok := cutRow(cr.row(c, number), &from, &last)
		if !ok || last != end {
			return 0, false
		}
		end = from
		newer := len(cr.entries)
		ok = unpackEntries(rest, from, last, func(at, delta int64) {
			if at <= rev {
				from = at
			} else if at <= c.loaded {
				cr.entries = append(cr.entries, entry{at, delta})
			}
		})
		if !ok {
			return 0, false
		}
		slices.Reverse(cr.entries[newer:])
	}
	return from, true
}

func (cr *chunkReader) open() bool {
	if cr.it == nil {
		prefix := durable.MVCCMeta(chunkPrefix)
		cr.it, _ = cr.x.engine.NewIter(&pebble.IterOptions{LowerBound: prefix, UpperBound: prefixEnd(prefix)}) // nil after an error
	}
	return cr.it != nil
}

// row returns a run's newest chunk, or the one before that of the previous call. It returns nil if that fails.
func (cr *chunkReader) row(c *recall, number int64) []byte {
	key := chunkKey(c.id, number)
	if number == c.chunks.next-1 {
		cr.it.SeekGE(key)
	} else {
		cr.it.Prev()
	}
	if !cr.it.Valid() || !bytes.Equal(cr.it.Key(), key) {
		return nil
	}
	return cr.it.Value()
}

// restore puts the entries that were read before the run's history, unless that has changed by other
// means than new entries.
func (cr *chunkReader) restore(c *recall, from int64) {
	x, r := cr.x, c.run
	x.withRun(r, func(*page, []byte) {
		if r.id != c.id || !r.chunks.current || r.chunks.first != c.chunks.first || r.loaded != c.loaded {
			return
		}
		if !cr.keepAll && !x.fitsLocked(r.hist.entries+len(cr.entries)) {
			return
		}
		h := history{packed: make([]byte, 0, len(r.hist.packed)+3*len(cr.entries))}
		for _, e := range slices.Backward(cr.entries) {
			h.add(e.rev, e.delta)
		}
		r.hist.eachAfter(c.loaded, h.add)
		r.hist = h
		r.loaded = max(from, noHistory)
	})
}

// countRecalled counts the edges that chunks can answer, and returns the others.
func (x *Index) countRecalled(edges []edge, rev int64) (n int64, rest []edge) {
	var whole []*edge
	for i := range edges {
		if edges[i].recall != nil {
			whole = append(whole, &edges[i])
		}
	}
	if len(whole) == 0 {
		return 0, edges
	}
	// In the order of the rows, so that each block is read once.
	slices.SortFunc(whole, func(a, b *edge) int { return cmp.Compare(a.recall.id, b.recall.id) })
	reader := chunkReader{x: x}
	defer reader.close()
	for _, e := range whole {
		m, ok := reader.countAt(e.recall, rev)
		if !ok {
			rest = append(rest, *e)
		}
		n += m
	}
	return n, append(rest, slices.DeleteFunc(edges, func(e edge) bool { return e.recall != nil })...)
}

// recallAll returns the run that holds key. It restores all its stored history above the forgotten revision, so
// that Verify checks it.
func (x *Index) recallAll(key []byte) *run {
	var c *recall
	var from int64
	x.withRunOf(key, func(_ *page, r *run, _ []byte) { c, from = r.recall(), max(x.mu.forgotten, r.chunks.from) })
	if from < c.loaded {
		reader := chunkReader{x: x, keepAll: true}
		defer reader.close()
		reader.countAt(c, from)
	}
	return c.run
}
