package mvcc

import (
	"bytes"
)

// An outline must hold all of a version's row but the value.
const _ = uint(outlineHeadBytes - recentHeadBytes)

// outlineScanner is a keyScanner that takes the history of one span from an outline of its versions.
type outlineScanner struct {
	keyScanner
	start, end []byte
	// versions may be nil or incomplete. The engine is read then.
	versions *Outline
	// rest is called between the steps of a long history.
	rest func()
}

// outlined returns a scanner for versions that were just ingested as all of [start, end).
func (s *Store) outlined(start, end []byte, versions *Outline, rest func()) outlineScanner {
	if len(s.PendingIn(start, end)) > 0 { // only a cursor knows which versions they hide
		versions = nil
	}
	return outlineScanner{s.counts.keys(), start, end, versions, rest}
}

// History implements counts.Scanner. It reports what cursor.history does, and leaves it to that if
// create revisions may be those of an import.
func (s outlineScanner) History(start, end []byte, from int64, visit func(key []byte, rev int64, delta int) error) error {
	changes := 0
	fn := func(key []byte, rev int64, delta int) error {
		if changes++; changes%restEveryChanges == 0 {
			s.rest()
		}
		return visit(key, rev, delta)
	}
	if !s.versions.Complete() || from < s.r.lastImport.revision.Load() || !bytes.Equal(start, s.start) || !bytes.Equal(end, s.end) {
		return s.keyScanner.History(start, end, from, fn)
	}
	var current, key []byte
	var floor, created int64
	var done bool // the key's state at its floor is known
	return s.versions.Each(func(k, head []byte, _ int) error {
		v, err := decodeRow(k, head)
		if err == nil && !bytes.Equal(v.prefix, current) {
			current = append(current[:0], v.prefix...)
			key, err = appendUserKey(key[:0], v.prefix)
			floor, created, done = max(from, s.r.gaps.byKey().At(key)), -1, false
		}
		switch {
		case err != nil || done:
		case v.tombstone:
			if created, done = -1, v.modRevision <= floor; !done {
				err = fn(key, v.modRevision, -1)
			}
		case v.createRevision <= floor:
			done, err = true, fn(key, from, +1)
		case v.createRevision != created:
			created, err = v.createRevision, fn(key, v.createRevision, +1)
		}
		return err
	})
}
