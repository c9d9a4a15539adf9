package mvcc

import (
	"bytes"

	"github.com/cockroachdb/pebble/v2"
)

// damage is DamageForTesting for every kind of derived state. It changes no version.
func (s *Store) damage(kind MismatchKind, key []byte, variant int) (damaged bool, err error) {
	if kind == MismatchCounts || kind == MismatchRecent {
		return s.DamageForTesting(kind, key, variant)
	}
	s.damaged.Store(true)
	err = s.reader.seekKey(key, latestRevision, withValue, func(r row) error {
		damaged = true
		switch {
		case r.tombstone:
		case kind == MismatchEvents && r.modRevision > s.reader.gaps.byKey().At(key):
			return damageEvent(s.db, key, r.place(), variant)
		case kind == MismatchLeases && r.lease != 0:
			return s.db.Delete(appendLeaseKey(nil, r.lease, key), pebble.NoSync)
		case kind == MismatchHeads && s.reader.heads.exist.Load():
			r.version.version++
			head := appendHeadValue(nil, r.version, r.place())
			if variant%2 == 1 {
				head = head[:1]
			}
			return s.db.Set(appendHeadKey(nil, key), head, pebble.NoSync)
		}
		damaged = false
		return nil
	})
	return damaged, err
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
