package counts

import (
	"encoding/binary"
	"errors"

	"github.com/cockroachdb/pebble/v2"

	"github.com/hawser-kv/hawser/internal/durable"
)

// A run's history is stored in two parts. The count row, which every change rewrites anyway, ends with
// the newest entries. When these become too many, they are sealed into a chunk, a row that never changes.
// A start reads only the count rows.
const (
	// tailEntries bounds the entries in a count row.
	tailEntries = 16
	// chunkEntries bounds a chunk of a history that is written at once.
	chunkEntries = 256
)

// chunks describes the sealed part of a run's stored history.
type chunks struct {
	// The chunks have all entries of the revisions in (from, sealed], and the count row has the later ones.
	from, sealed int64
	// They are numbered [first, next), oldest first. A run never reuses a number, so a reader
	// finds the right chunk or none.
	first, next int64
	// current is false if the history in memory has changed by other means than new entries. The
	// next batch of the run then replaces the chunks.
	current bool
}

// reach reports whether the chunks have what a count at rev needs.
func (c chunks) reach(rev int64) bool { return c.current && c.from <= rev && c.first < c.next }

func chunkKey(id uint64, number int64) []byte {
	key := binary.BigEndian.AppendUint64(durable.MVCCMeta(chunkPrefix), id)
	return binary.BigEndian.AppendUint64(key, uint64(number))
}

// stageRemoval deletes the chunks of the run with an ID.
func (c *chunks) stageRemoval(b *pebble.Batch, id uint64) (err error) {
	for ; c.first < c.next; c.first++ {
		err = errors.Join(err, b.Delete(chunkKey(id, c.first), nil))
	}
	c.current = false
	return err
}

// seal writes entries, which follow the sealed ones, as new chunks.
func (c *chunks) seal(b *pebble.Batch, id uint64, entries []entry) error {
	for len(entries) > 0 {
		n := min(len(entries), chunkEntries)
		last := entries[n-1].rev
		row := appendRow(make([]byte, 0, 16+4*n), c.sealed, last)
		if err := b.Set(chunkKey(id, c.next), packEntries(row, c.sealed, entries[:n]), nil); err != nil {
			return err
		}
		c.sealed = last
		c.next++
		entries = entries[n:]
	}
	return nil
}

// stageHistoryLocked brings the chunks of r up to date, and appends the rest of its history to its count row.
func (x *Index) stageHistoryLocked(b *pebble.Batch, p *page, r *run, row []byte) ([]byte, error) {
	c := &r.chunks
	if !c.current {
		*c = chunks{from: r.loaded, sealed: r.loaded, first: c.next, next: c.next, current: true}
	}
	var room [tailEntries + 1]entry
	tail := r.hist.appendAfter(room[:0], c.sealed)
	if len(tail) > min(tailEntries, int(x.stepKeys())) {
		newest := len(tail) - 1 // more changes of its revision may come
		if err := c.seal(b, r.id, tail[:newest]); err != nil {
			return nil, err
		}
		tail = tail[newest:]
		x.maybeEvictLocked(p, r)
	}
	row = appendFields(row, c.from, c.sealed, c.first, c.next)
	return packEntries(row, c.sealed, tail), nil
}

// loadHistory reads what stageHistoryLocked has appended to the count row of r.
func (r *run) loadHistory(rest []byte) (ok bool) {
	c := chunks{current: true}
	rest, ok = cutFields(rest, &c.from, &c.sealed, &c.first, &c.next)
	// Each chunk has at least one revision.
	if !ok || c.sealed > max(r.asOf, noHistory) || c.first > c.next || c.next-c.first > c.sealed-c.from {
		return false
	}
	if !unpackEntries(rest, c.sealed, r.asOf, r.hist.add) {
		return false
	}
	r.chunks = c
	return true
}

// maybeEvictLocked drops the sealed history of r from memory if it exceeds the run's share.
func (x *Index) maybeEvictLocked(p *page, r *run) {
	if !r.chunks.current || r.chunks.sealed <= r.loaded || x.fitsLocked(r.hist.entries) {
		return
	}
	r.hist, _ = r.hist.folded(r.chunks.sealed)
	r.loaded = r.chunks.sealed
	p.loaded = max(p.loaded, r.loaded)
}
