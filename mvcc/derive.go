package mvcc

import (
	"bytes"

	"github.com/hawser-kv/hawser/proto/importmark"
)

// Deriver makes, from version rows alone, the rows that Apply writes beside
// them: events, without their prior, and the lease index. Who receives the
// versions of a span by other means, a snapshot of a range, feeds them to it in
// the engine's order.
type Deriver struct {
	prefix     []byte // of the user key of the last version
	key, value []byte
	heads      *headRows   // nil: no head rows are made
	lastImport *lastImport // may be nil
}

// NewDeriver returns a Deriver that also makes the head rows that this store would write, and tells it of
// imported versions.
func (s *Store) NewDeriver() Deriver {
	return Deriver{heads: &s.reader.heads, lastImport: &s.reader.lastImport}
}

// Rows calls set for each row that belongs to a version row; key and value are
// good during the call. Any other row is corrupt.
func (d *Deriver) Rows(key, row []byte, set func(key, value []byte) error) error {
	return d.rows(key, row, len(row), set)
}

// RowsButEvent is Rows for a caller that has decoded the row as v, and has its event from v.AppendEvent.
func (d *Deriver) RowsButEvent(v *Version, key, row []byte, set func(key, value []byte) error) error {
	if v.Origin == importmark.Ordinary && v.Lease == 0 && len(row) < LargeRowBytes {
		d.prefix = append(d.prefix[:0], key[:len(key)-suffixLen]...)
		return nil
	}
	r, err := decodeRow(key, row)
	if err != nil {
		return err
	}
	return d.rowsButEvent(&r, len(row), set)
}

// rows is Rows for a row of rowBytes whose value may be cut off.
func (d *Deriver) rows(key, row []byte, rowBytes int, set func(key, value []byte) error) error {
	r, err := decodeRow(key, row)
	if err != nil {
		return err
	}
	d.key = appendEventKey(d.key[:0], r.modRevision, r.sub, nil)
	if d.key, err = appendUserKey(d.key, r.prefix); err != nil {
		return err
	}
	d.value = appendEventValue(d.value[:0], r.modRevision, eventValue{kind: r.eventKind()})
	if err := set(d.key, d.value); err != nil {
		return err
	}
	return d.rowsButEvent(&r, rowBytes, set)
}

// rowsButEvent notes an imported version, and makes the rows that only the newest version of a key has.
func (d *Deriver) rowsButEvent(r *row, rowBytes int, set func(key, value []byte) error) error {
	if err := d.lastImport.cover(r.origin, r.modRevision); err != nil {
		return err
	}
	if bytes.Equal(r.prefix, d.prefix) {
		return nil
	}
	d.prefix = append(d.prefix[:0], r.prefix...)
	wanted, err := d.heads.wanted(rowBytes)
	if wanted {
		d.key = append(append(d.key[:0], d.prefix...), headSuffix[:]...)
		d.value = appendHeadValue(d.value[:0], r.version, r.place())
		err = set(d.key, d.value)
	}
	if err != nil || r.lease == 0 {
		return err
	}
	d.key = appendLeaseKey(d.key[:0], r.lease, nil)
	if d.key, err = appendUserKey(d.key, r.prefix); err != nil {
		return err
	}
	return set(d.key, leaseRow)
}

// eventKind returns the kind of the version's event.
func (v *version) eventKind() eventKind {
	switch {
	case v.tombstone:
		return eventDelete
	case v.origin.Creates(v.version):
		return eventCreate
	}
	return eventPut
}
