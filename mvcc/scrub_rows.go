package mvcc

import (
	"bytes"
	"errors"

	"github.com/cockroachdb/pebble/v2"
)

// rowScrub compares versions with their event, lease and head rows and with the recent versions.
// Apply commits all rows of a version together, so they agree in any one state of the engine.
type rowScrub struct {
	*repairs
	versions *cursor
	// index reads event and lease rows in the same state.
	index *pebble.Iterator
	// finder moves index, and lastEvent is the last event that it has looked for.
	finder    rowFinder
	lastEvent Place
	// thresholds are the revisions below which compaction may have removed event rows.
	thresholds Thresholds
	complete   int64
	// firstEvent is the key of the oldest event row.
	firstEvent []byte

	key, prefix []byte
	// head is the key's head row until the version that it names is checked.
	head []byte
	// above is the version before the cursor's, if it is of the same key. Its event row is checked
	// once its prior is known.
	above     Place
	aboveKind eventKind
	scratch   []byte
}

// scrubRows scrubs the keys within the bounds of a cursor, which begin at start.
func scrubRows(repairs *repairs, c *cursor, start []byte, complete int64) (err error) {
	r := rowScrub{repairs: repairs, versions: c, thresholds: repairs.s.reader.gaps.byKey(), complete: complete, key: bytes.Clone(start)}
	if r.index, err = c.it.Clone(pebble.CloneOptions{IterOptions: &pebble.IterOptions{}}); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, r.index.Close()) }()
	r.finder.it = r.index
	if first, _ := EventSpan(0, 0); r.index.SeekGE(first) {
		r.firstEvent = bytes.Clone(r.index.Key())
	}
	for ok := c.it.First(); ok; ok = c.it.Next() {
		if err := r.visit(); err != nil {
			return err
		}
		if err := r.maybePause(); err != nil {
			return err
		}
	}
	if err := c.it.Error(); err != nil {
		return r.unreadable(err)
	}
	if err := r.checkEvent(Place{}); err != nil {
		return err
	}
	return r.commit()
}

func (r *rowScrub) unreadable(err error) error { return &KeyError{Key: r.key, Err: err} }

// visit checks the row at the cursor.
func (r *rowScrub) visit() (err error) {
	k := r.versions.it.Key()
	if prefix := k[:splitKey(k)]; !bytes.Equal(prefix, r.prefix) {
		if err := r.checkEvent(Place{}); err != nil {
			return err
		}
		r.prefix, r.head, r.above = append(r.prefix[:0], prefix...), r.head[:0], Place{}
		if r.key, err = appendUserKey(r.key[:0], prefix); err != nil {
			return r.unreadable(err)
		}
	}
	row, err := r.versions.it.ValueAndErr()
	if err != nil {
		return r.unreadable(err)
	}
	r.work += len(k) + len(row) + scrubRowBytes
	if IsHeadKey(k) {
		if _, _, err := decodeHeadValue(row); err != nil {
			r.delete(MismatchHeads, r.key, "a head row is malformed", k)
		} else {
			r.head = append(r.head, row...)
		}
		return nil
	}
	found, err := decodeRow(k, row)
	if err != nil {
		return r.unreadable(err)
	}
	v, at := found.version, found.place()
	r.checkHead(v, at)
	r.checkRecent(row, at)
	if r.above == (Place{}) {
		err = r.checkLease(v, at)
	} else {
		err = r.checkEvent(at)
	}
	r.above, r.aboveKind = at, v.eventKind()
	return err
}

func (r *rowScrub) checkHead(v version, at Place) {
	if len(r.head) == 0 {
		return
	}
	if named, _, _ := decodeHeadValue(r.head); named != at {
		return
	}
	if r.scratch = appendHeadValue(r.scratch[:0], v, at); !bytes.Equal(r.scratch, r.head) {
		r.set(MismatchHeads, r.key, "a head row differs from its version", appendHeadKey(nil, r.key), r.scratch)
	}
	r.head = r.head[:0]
}

// checkRecent compares a version with what the recent versions show at its revision.
func (r *rowScrub) checkRecent(row []byte, at Place) {
	// The tombstone of a span deletion reaches the engine before the recent versions.
	dying := len(r.versions.pending)+len(r.s.pending.all()) > 0
	if at.Revision > r.complete || at.Revision == r.above.Revision || dying && bytes.Equal(row, tombstoneRow) {
		return
	}
	if r.s.recent.contradicts(r.key, at, row) {
		r.note(MismatchRecent, r.key, "a cached version differs from its row")
	}
}

// contradicts reports whether a read of key at the revision of a version would get another one.
func (c *recent) contradicts(key []byte, at Place, row []byte) bool {
	s, h := c.shard(key)
	s.mu.Lock()
	defer s.mu.Unlock()
	e, ok := s.findAt(h, key, at.Revision)
	switch {
	case !ok || len(e.row) == 0:
		return false
	case at != Place{e.rev, e.sub}:
		return true
	case !e.partial:
		return !bytes.Equal(e.row, row)
	}
	cached, err := decodeVersionValue(e.row, e.rev)
	stored, _ := decodeVersionValue(row, e.rev)
	return err != nil || cached.head(at) != stored.head(at)
}

// checkLease checks the lease row of a key's newest version. Readers ignore surplus rows.
func (r *rowScrub) checkLease(v version, at Place) error {
	if v.lease == 0 || r.versions.pending.kills(r.prefix, at.Revision, latestRevision) != 0 {
		return nil
	}
	r.scratch = appendLeaseKey(r.scratch[:0], v.lease, r.key)
	_, found, err := r.lookUp(r.scratch, false)
	if !found && err == nil {
		r.set(MismatchLeases, r.key, "a key is missing from the index of its lease", r.scratch, leaseRow)
	}
	return err
}

// checkEvent checks the event row of the version above, if any. prior is the next older version.
func (r *rowScrub) checkEvent(prior Place) error {
	at := r.above
	if at == (Place{}) {
		return nil
	}
	// Below the floor, an event row is needed only to lead compaction to garbage.
	floor := r.thresholds.At(r.key)
	needed := at.Revision >= floor || prior != Place{} || r.aboveKind == eventDelete
	if r.scratch = appendEventKey(r.scratch[:0], at.Revision, at.Sub, r.key); !needed && bytes.Compare(r.scratch, r.firstEvent) < 0 {
		return nil
	}
	near := at == Place{r.lastEvent.Revision, r.lastEvent.Sub + 1} || at == Place{r.lastEvent.Revision + 1, 0}
	r.lastEvent = at
	row, found, err := r.lookUp(r.scratch, near)
	if err != nil || !found && !needed {
		return err
	}
	var detail string
	switch event, err := decodeEventValue(row, at.Revision); {
	case !found:
		detail = "a version has no event"
	case err != nil || event.kind != r.aboveKind:
		detail = "an event differs from its version"
	case at.Revision > floor && event.prior != Place{} && event.prior != prior:
		detail = "an event names a wrong prior version"
	default:
		return nil
	}
	r.set(MismatchEvents, r.key, detail, r.scratch, appendEventValue(nil, at.Revision, eventValue{kind: r.aboveKind}))
	return nil
}

func (r *rowScrub) lookUp(key []byte, near bool) (row []byte, found bool, err error) {
	r.work += scrubSeekBytes
	if !r.finder.find(key, near) {
		return nil, false, r.index.Error()
	}
	row, err = r.index.ValueAndErr()
	return row, true, err
}
