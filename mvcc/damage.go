package mvcc

import (
	"bytes"

	"github.com/cockroachdb/pebble/v2"
)

// DamageForTesting makes derived state of one kind wrong at a key, in a way that variant selects.
// It changes no version. It reports false if the key has no such state.
func (s *Store) DamageForTesting(kind MismatchKind, key []byte, variant int) (damaged bool, err error) {
	s.damaged.Store(true)
	if kind == MismatchCounts {
		return s.counts.index.DamageForTesting(key, variant), nil
	}
	c, err := s.reader.openCursor(nil, nil, true)
	if err != nil {
		return false, err
	}
	defer func() { err = s.reader.releaseAfter(c, err) }()
	v, err := c.seekVersion(key, latestRevision, withValue)
	if err != nil || v.tombstone {
		return false, err
	}
	wrong, rev := v.version, v.modRevision
	wrong.version++
	switch {
	case kind == MismatchEvents && rev > s.reader.gaps.byKey().At(key):
		return true, damageEvent(s.db, key, v.place(), variant)
	case kind == MismatchLeases && v.lease != 0:
		return true, s.db.Delete(appendLeaseKey(nil, v.lease, key), pebble.NoSync)
	case kind == MismatchHeads && c.heads:
		row := appendHeadValue(nil, wrong, v.place())
		if variant%2 == 1 {
			row = row[:1]
		}
		return true, s.db.Set(appendHeadKey(nil, key), row, pebble.NoSync)
	case kind == MismatchRecent:
		if cached, _ := s.recent.read(nil, key, latestRevision, withoutValue); cached.modRevision == rev {
			s.recent.put(Place{}, key, rev, v.sub, appendVersionValue(nil, &wrong, rev))
		}
		return s.recent.contradicts(key, v.place(), c.row), nil
	}
	return false, nil
}

// damageEvent removes the event of a put, changes its kind or prior, or adds one without a version.
func damageEvent(db *pebble.DB, key []byte, at Place, variant int) error {
	event := eventValue{kind: eventPut}
	switch variant % 4 {
	case 0:
		return db.Delete(appendEventKey(nil, at.Revision, at.Sub, key), pebble.NoSync)
	case 1:
		event.kind = eventDelete
	case 2:
		event.prior = Place{Revision: 1}
	case 3:
		key = append(bytes.Clone(key), 0)
	}
	return db.Set(appendEventKey(nil, at.Revision, at.Sub, key), appendEventValue(nil, at.Revision, event), pebble.NoSync)
}
