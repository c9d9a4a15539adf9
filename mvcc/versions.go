package mvcc

import (
	"bytes"
	"errors"
	"fmt"
	"math"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/hawser-kv/hawser/proto/importmark"
)

// Version is one stored version of a key, as backups see it. A tombstone has only a key and a place.
type Version struct {
	Place
	Tombstone                     bool
	Key, Value                    []byte
	CreateRevision, Number, Lease int64
	// Origin is set in the puts of an import (R18). Every copy must keep it.
	Origin importmark.Origin
	// SourceRevision is that of Effect. Every copy must keep it too.
	SourceRevision int64
	// Packed is set if Value is still compressed, as only DecodePackedRow leaves it. AppendUnpacked gives the value.
	Packed bool
}

// KeyValue fills kv with the fields of the version. Key and value are shared.
func (v *Version) KeyValue(kv *mvccpb.KeyValue) {
	kv.Key, kv.Value, kv.Lease = v.Key, v.Value, v.Lease
	kv.CreateRevision, kv.ModRevision, kv.Version = v.CreateRevision, v.Revision, v.Number
}

// AppendRow appends the version's engine key to key and its engine value to row.
func (v *Version) AppendRow(key, row []byte) (_, _ []byte) {
	stored := version{createRevision: v.CreateRevision, version: v.Number, lease: v.Lease, tombstone: v.Tombstone, origin: v.Origin, value: v.Value}
	stored.sourceRevision = v.SourceRevision
	stored.compressed = v.Packed
	return appendVersionKey(key, v.Key, v.Revision, v.Sub), appendVersionValue(row, &stored, v.Revision)
}

// AppendEvent appends the key and the value of the event row that a Deriver makes for the version.
func (v *Version) AppendEvent(key, row []byte) (_, _ []byte) {
	stored := version{version: v.Number, tombstone: v.Tombstone, origin: v.Origin}
	return appendEventKey(key, v.Revision, v.Sub, v.Key), appendEventValue(row, v.Revision, eventValue{kind: stored.eventKind()})
}

// DecodeRow is the inverse of AppendRow. It reuses the memory of v.Key, and v.Value may alias row.
func (v *Version) DecodeRow(key, row []byte) error {
	err := v.DecodePackedRow(key, row)
	if err == nil && v.Packed {
		v.Packed = false
		v.Value, err = AppendUnpacked(nil, v.Value)
	}
	return err
}

// DecodePackedRow is DecodeRow, but leaves a compressed value as it is.
func (v *Version) DecodePackedRow(key, row []byte) error {
	prefix, rev, sub, ok := splitVersionKey(key)
	if !ok {
		return fmt.Errorf("%w: version key %x", errCorruptRow, key)
	}
	userKey, err := appendUserKey(v.Key[:0], prefix)
	if err != nil {
		return err
	}
	stored, err := decodeVersionValue(row, rev)
	v.Place, v.Tombstone, v.Key = Place{rev, sub}, stored.tombstone, userKey
	v.Value, v.Packed = stored.value, stored.compressed
	v.CreateRevision, v.Number, v.Lease = stored.createRevision, stored.version, stored.lease
	v.Origin, v.SourceRevision = stored.origin, stored.sourceRevision
	return err
}

// UnpackedLen returns the size of a value that is packed in a Version.
func UnpackedLen(packed []byte) (int, error) {
	_, size, err := compressedValue(packed).open()
	return size, err
}

// AppendUnpacked appends such a value to dst.
func AppendUnpacked(dst, packed []byte) ([]byte, error) { return compressedValue(packed).appendTo(dst) }

// Retention selects the versions that a store at Revision holds once its compaction at Compacted
// has finished (etcd/C3).
type Retention struct {
	Revision, Compacted int64

	// prefix names the last key whose newest version at or below Compacted was seen.
	prefix []byte
}

// Keeps reports whether a version row is retained. Rows must come in the engine's order.
func (r *Retention) Keeps(key, row []byte) (bool, error) {
	prefix, rev, _, ok := splitVersionKey(key)
	switch {
	case !ok:
		return false, fmt.Errorf("%w: version key %x", errCorruptRow, key)
	case rev > r.Compacted:
		return rev <= r.Revision, nil
	case bytes.Equal(prefix, r.prefix):
		return false, nil
	}
	r.prefix = append(r.prefix[:0], prefix...)
	v, err := decodeVersionValue(row, rev)
	return !v.tombstone || rev == r.Compacted, err
}

// PinnedVersions is a fixed set of version rows. Compactions, splits and replica removals after it
// was opened do not change it. The disk space that they free stays in use until Close.
type PinnedVersions interface {
	// DiskBytes estimates the compressed size of the rows.
	DiskBytes() int64
	// Each visits the rows once. The arguments of visit are valid during the call.
	Each(visit func(key, row []byte) error) error
	Close() error
}

// PinAbove pins the versions of spans that Retention keeps, with each key compacted at its floor.
// A floor above rev, such as that of a newer tenant, counts as rev.
// Everything up to rev must be applied. It returns ErrPending while a deletion in spans at or below
// rev is not materialised, and ErrCompacted if a key's GC threshold is above its floor.
func (s *Store) PinAbove(spans []Access, rev int64, floors Thresholds) (PinnedVersions, error) {
	lower, upper := VersionSpan(nil, nil)
	c, err := s.reader.openCursor(lower, upper, false)
	if err != nil {
		return nil, err
	}
	p := &pinnedVersions{reader: &s.reader, cursor: c, retention: Retention{Revision: rev}}
	for _, span := range spans {
		if emptyInterval(span.Start, span.End) {
			continue
		}
		if c.pending.from(span.Start, span.End, 0) <= rev {
			return nil, s.reader.releaseAfter(c, ErrPending)
		}
		for part := range floors.Spans(span.Start, span.End) {
			part.Revision = min(part.Revision, rev)
			lower, upper := VersionSpan(part.Start, part.End)
			if s.reader.gaps.Hides(max(part.Revision, 0), part.Start, part.End) {
				return nil, s.reader.releaseAfter(c, ErrCompacted)
			}
			if n := len(p.bounds) - 1; n >= 0 && bytes.Equal(p.bounds[n].upper, lower) && p.bounds[n].compacted == part.Revision {
				p.bounds[n].upper = upper
			} else {
				p.bounds = append(p.bounds, pinnedSpan{lower, upper, part.Revision})
			}
		}
	}
	for _, b := range p.bounds {
		size, err := s.db.EstimateDiskUsage(b.lower, b.upper)
		if err != nil {
			return nil, errors.Join(err, p.Close())
		}
		p.diskBytes += int64(size)
	}
	return p, nil
}

type pinnedSpan struct {
	lower, upper []byte
	compacted    int64
}

type pinnedVersions struct {
	reader    *reader
	cursor    *cursor
	bounds    []pinnedSpan
	retention Retention
	diskBytes int64
	// newer counts the rows above the revision that were passed in a row.
	newer int
}

// maxNewerSteps is about the number of steps that a seek costs.
const maxNewerSteps = 16

// next leaves the current row. It seeks past a long run of versions above the revision, so that a page
// from the middle of a key's history costs what it returns.
func (p *pinnedVersions) next(r *row) bool {
	it := p.cursor.it
	if p.newer++; r.modRevision <= p.retention.Revision {
		p.newer = 0
	}
	if p.newer < maxNewerSteps {
		return it.Next()
	}
	p.newer = 0
	return it.SeekGE(appendVersionSuffix(bytes.Clone(r.prefix), p.retention.Revision, math.MaxUint32))
}

func (p *pinnedVersions) DiskBytes() int64 { return p.diskBytes }

func (p *pinnedVersions) Close() error { return p.reader.release(p.cursor) }

func (p *pinnedVersions) Each(visit func(key, row []byte) error) error {
	c := p.cursor
	for _, b := range p.bounds {
		c.it.SetBounds(b.lower, b.upper)
		p.retention.Compacted = b.compacted
		var r row
		for ok := c.it.First(); c.onVersion(ok, &r); ok = p.next(&r) {
			row, err := c.it.ValueAndErr()
			if err != nil {
				return fmt.Errorf("mvcc: read pinned versions: %w", err)
			}
			keep, err := p.retention.Keeps(c.it.Key(), row)
			if err == nil && keep {
				err = visit(c.it.Key(), row)
			}
			if err != nil {
				return err
			}
		}
		if err := c.scanError(); err != nil {
			return err
		}
	}
	return nil
}
