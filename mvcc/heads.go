package mvcc

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"math"
	"sync"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2"

	"github.com/hawser-kv/hawser/internal/durable"
	"github.com/hawser-kv/hawser/proto/fields"
)

// A head row repeats everything but the value of a key's last large version, so that it can be read
// without the blob file. It sorts directly before the key's versions, usually in the same block.
//
//	head  0x03 | escaped user key 0x00 0x01 | 12 zero bytes | 0x0d
//	        -> format | revision | sub, uvarints | the version's row without its value
//
// It is a hint: it may be missing or outdated, and counts only for the version that it names.
const headFormat byte = 1

var headSuffix = [suffixLen]byte{suffixLen - 1: suffixLen}

// IsHeadKey reports whether an engine key within VersionSpan belongs to a head row and not to a
// version. Replicas with the same versions may differ in these rows.
func IsHeadKey(k []byte) bool {
	return len(k) >= minVersionKeyLen && k[0] == durable.VersionPrefix && [suffixLen]byte(k[len(k)-suffixLen:]) == headSuffix
}

func appendHeadKey(dst, key []byte) []byte {
	return append(appendVersionPrefix(dst, key), headSuffix[:]...)
}

// AppendHeadKeyOf appends the key of the head row that belongs to a version's user key. ok is false if
// the engine key is not that of a version.
func AppendHeadKeyOf(dst, versionKey []byte) (_ []byte, ok bool) {
	prefix, _, _, ok := splitVersionKey(versionKey)
	return append(append(dst, prefix...), headSuffix[:]...), ok && !IsHeadKey(versionKey)
}

func appendHeadValue(dst []byte, v version, at Place) []byte {
	v.value, v.compressed = nil, false
	dst = append(dst, headFormat)
	dst = binary.AppendUvarint(dst, uint64(at.Revision))
	dst = binary.AppendUvarint(dst, uint64(at.Sub))
	return appendVersionValue(dst, &v, at.Revision)
}

// decodeHeadValue returns the place that a head row names, and that version's row without its value.
func decodeHeadValue(value []byte) (at Place, row []byte, err error) {
	r := fields.Reader{Rest: value}
	format, rev, sub := r.Byte(), r.Uvarint(), r.Uvarint()
	if r.Bad || format != headFormat || rev > math.MaxInt64 || sub > math.MaxUint32 {
		return Place{}, nil, fmt.Errorf("%w: head row %x", errCorruptRow, value)
	}
	return Place{int64(rev), uint32(sub)}, r.Rest, nil
}

// headRows knows whether the store has head rows. A store without large values has none, and pays
// nothing for them.
type headRows struct {
	db       *pebble.DB
	exist    atomic.Bool
	starting sync.Mutex
}

// wanted reports whether a version row of this size gets a head row; never if h is nil. Before the first one it raises
// the store's format. That needs no fsync, because the WAL keeps the order.
func (h *headRows) wanted(rowBytes int) (bool, error) {
	switch {
	case rowBytes < LargeRowBytes || h == nil:
		return false, nil
	case h.exist.Load():
		return true, nil
	}
	h.starting.Lock()
	defer h.starting.Unlock()
	if !h.exist.Load() {
		if err := h.db.Set(storeFormatKey, []byte{storeFormatHeads}, pebble.NoSync); err != nil {
			return false, fmt.Errorf("mvcc: write the format of the store: %w", err)
		}
		h.exist.Store(true)
	}
	return true, nil
}

// stage writes or removes the head row for an effect whose version row has this size.
func (h *headRows) stage(b *pebble.Batch, rev int64, e *Effect, rowBytes int) error {
	var key [128]byte
	if e.Tombstone && h.exist.Load() {
		return b.Delete(appendHeadKey(key[:0], e.Key), nil)
	}
	if wanted, err := h.wanted(rowBytes); !wanted {
		return err
	}
	var value [64]byte
	return b.Set(appendHeadKey(key[:0], e.Key), appendHeadValue(value[:0], e.version(rev), Place{rev, e.Sub}), nil)
}

// detail is how much of a version a reader needs.
type detail int

const (
	withValue detail = iota
	withoutValue
	// livenessOnly: only whether it is a tombstone.
	livenessOnly
)

// hint is the last head row that a cursor has passed.
type hint struct {
	prefix  []byte
	at      Place
	row     []byte
	version int64
}

// takeHint reads the head row that the cursor is at. It ignores a malformed one, which the scrub
// replaces.
func (c *cursor) takeHint() error {
	value, err := c.it.ValueAndErr()
	if err != nil {
		return err
	}
	var v version
	at, row, err := decodeHeadValue(value)
	if err == nil {
		v, err = decodeVersionValue(row, at.Revision)
	}
	if err != nil {
		at, v = Place{}, version{}
	}
	k := c.it.Key()
	c.hint = hint{append(c.hint.prefix[:0], k[:len(k)-suffixLen]...), at, append(c.hint.row[:0], row...), v.version}
	return nil
}

// maxHeadSteps is the version number above which a scan seeks past a head row. A step would visit
// every overwritten copy of that row in the memtable.
const maxHeadSteps = 64

// passHead moves a scan from a head row to the next row.
func (c *cursor) passHead() (ok bool, err error) {
	if err := c.takeHint(); err != nil {
		return false, fmt.Errorf("mvcc: scan at %s: %w", formatKey(c.it.Key()), err)
	}
	if c.hint.version <= maxHeadSteps {
		return c.it.Next(), nil
	}
	c.seek = appendVersionSuffix(append(c.seek[:0], c.hint.prefix...), latestRevision, math.MaxUint32)
	return c.it.SeekGE(c.seek), nil
}

// readVersion decodes the version that the cursor is at into r, which has its key. It sets c.row and c.partial.
func (c *cursor) readVersion(r *row, need detail) (err error) {
	if need == livenessOnly {
		if value := c.it.LazyValue(); value.Len() >= LargeRowBytes {
			c.row, c.partial, r.version = nil, true, version{}
			return nil
		}
	}
	c.row, c.partial = c.hint.row, need != withValue && r.place() == c.hint.at && bytes.Equal(r.prefix, c.hint.prefix)
	if !c.partial {
		if c.row, err = c.it.ValueAndErr(); err != nil {
			return err
		}
	}
	r.version, err = decodeVersionValue(c.row, r.modRevision)
	return err
}

// seekPastHead is SeekPrefixGE(c.seek) that reads the key's head row on the way. The newest version is one step behind that row.
func (c *cursor) seekPastHead() (ok bool, err error) {
	c.prefix = append(append(c.prefix[:0], c.seek[:len(c.seek)-suffixLen]...), headSuffix[:]...)
	if !c.it.SeekPrefixGE(c.prefix) {
		return false, nil
	}
	if IsHeadKey(c.it.Key()) {
		if err := c.takeHint(); err != nil {
			return false, err
		}
		if c.hint.version <= maxHeadSteps && !c.it.Next() {
			return false, nil
		}
	}
	if bytes.Compare(c.it.Key(), c.seek) >= 0 {
		return true, nil
	}
	return c.it.SeekPrefixGE(c.seek), nil
}
