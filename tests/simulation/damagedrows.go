package simulation

import (
	"bytes"
	"encoding/binary"
	"errors"

	"github.com/cockroachdb/pebble/v2"

	"github.com/hawser-kv/hawser/internal/durable"
	"github.com/hawser-kv/hawser/mvcc"
)

// These are from the formats of mvcc's rows (mvcc/encoding.go, mvcc/heads.go, mvcc/store.go).
const (
	putEvent, deleteEvent, putEventWithPrior = 0x12, 0x13, 0x22
	headRowStart, storeWithHeads             = 1, 5
)

// damage makes derived state of one kind wrong at a key without a pending deletion, in a way that variant
// selects. It changes no version. It reports false if the key has no such state.
func (n *simNode) damage(kind mvcc.MismatchKind, key []byte, variant int) (damaged bool, err error) {
	db, store := n.core.DB, n.core.MVCC
	if kind == mvcc.MismatchRecent {
		return store.DamageForTesting(kind, key, variant)
	}
	v, live, err := newestVersion(db, key)
	switch {
	case !live || err != nil:
		return false, err
	case kind == mvcc.MismatchEvents && v.Revision > store.GC.Thresholds().At(key):
		return true, damageEvent(db, v, variant)
	case kind == mvcc.MismatchLeases && v.Lease != 0:
		return true, db.Delete(append(binary.BigEndian.AppendUint64([]byte{durable.LeasePrefix}, uint64(v.Lease)), key...), pebble.NoSync)
	case kind == mvcc.MismatchHeads:
		return damageHead(db, v, variant)
	}
	return false, nil
}

func newestVersion(db *pebble.DB, key []byte) (v mvcc.Version, live bool, err error) {
	lower, upper := mvcc.VersionSpan(key, append(bytes.Clone(key), 0))
	it, err := db.NewIter(&pebble.IterOptions{LowerBound: lower, UpperBound: upper, SkipPoint: mvcc.IsHeadKey})
	if err != nil {
		return v, false, err
	}
	if it.First() {
		err = v.DecodeRow(it.Key(), it.Value())
		v.Value, live = nil, !v.Tombstone
	}
	return v, live, errors.Join(err, it.Close())
}

// damageEvent removes the event of a put, changes its kind or prior, or adds one without a version.
func damageEvent(db *pebble.DB, v mvcc.Version, variant int) error {
	key, _ := mvcc.EventSpan(v.Revision, v.Revision)
	key = append(binary.BigEndian.AppendUint32(key, v.Sub), v.Key...)
	switch variant % 4 {
	case 0:
		return db.Delete(key, pebble.NoSync)
	case 1:
		return db.Set(key, []byte{deleteEvent}, pebble.NoSync)
	case 2: // The prior is sub 0 of revision 1.
		return db.Set(key, append(binary.AppendUvarint([]byte{putEventWithPrior}, uint64(v.Revision-1)), 0), pebble.NoSync)
	}
	return db.Set(append(key, 0), []byte{putEvent}, pebble.NoSync)
}

// damageHead writes a head row that is malformed or has a wrong version number, if the store has head rows.
func damageHead(db *pebble.DB, v mvcc.Version, variant int) (damaged bool, err error) {
	format, closer, err := db.Get(durable.MVCCMeta("format"))
	if err != nil {
		return false, err
	}
	defer closer.Close()
	if format[0] < storeWithHeads {
		return false, nil
	}
	v.Number++
	head := binary.AppendUvarint([]byte{headRowStart}, uint64(v.Revision))
	key, head := v.AppendRow(nil, binary.AppendUvarint(head, uint64(v.Sub)))
	if variant%2 == 1 {
		head = head[:1]
	}
	key, _ = mvcc.AppendHeadKeyOf(nil, key)
	return true, db.Set(key, head, pebble.NoSync)
}
