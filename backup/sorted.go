package backup

import (
	"bytes"
	"cmp"
	"hash/crc32"

	"github.com/hawser-kv/hawser/internal/scratch"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/importmark"
)

// SortedVersions holds the versions of a snapshot or a backup in scratch space, as rows in the engine's order: by
// key, and the newest first. Restores, imports and moves all read their keys from it.
type SortedVersions struct {
	rows     *scratch.Sorter
	key, row []byte
	// size is that of all rows.
	size int64
}

// NewSortedVersions returns an empty set that uses about budget bytes of memory. The caller closes it.
func NewSortedVersions(space scratch.Space, budget int) *SortedVersions {
	return &SortedVersions{rows: scratch.NewSorter(space, budget)}
}

// Add copies a version.
func (s *SortedVersions) Add(v *mvcc.Version) error {
	s.key, s.row = v.AppendRow(s.key[:0], s.row[:0])
	return s.addRow(s.key, s.row)
}

func (s *SortedVersions) addRow(key, row []byte) error {
	s.size += int64(len(key) + len(row))
	return s.rows.Add(key, row)
}

// Newest visits, in key order, each key's newest version that accepts approves of. That may be a tombstone, and is
// valid during the call. step is told the size of every row, and stops the scan with its error.
func (s *SortedVersions) Newest(step func(bytes int) error, accepts func(*mvcc.Version) bool, visit func(*mvcc.Version) error) error {
	var v mvcc.Version
	var visited []byte
	return s.rows.Each(func(key, row []byte) error {
		if err := cmp.Or(step(len(key)+len(row)), v.DecodeRow(key, row)); err != nil || bytes.Equal(v.Key, visited) || !accepts(&v) {
			return err
		}
		visited = append(visited[:0], v.Key...)
		return visit(&v)
	})
}

// Live is Newest for the keys that exist at a revision.
func (s *SortedVersions) Live(revision int64, step func(bytes int) error, visit func(*mvcc.Version) error) error {
	return s.Newest(step, func(v *mvcc.Version) bool { return v.Revision <= revision }, func(v *mvcc.Version) error {
		if v.Tombstone {
			return nil
		}
		return visit(v)
	})
}

// Close frees the scratch space. It may be called again.
func (s *SortedVersions) Close() error { return s.rows.Close() }

// digestBytes of rows are summed at a time, which is several times faster than row by row.
const digestBytes = 16 << 10

// rowDigest covers versions as the engine's rows, in the order in which they were added.
type rowDigest struct {
	key, row []byte
	size     int64
	// checksum covers all but the pending rows.
	checksum uint32
	pending  []byte
}

// add returns the version's row, which is valid until the next call.
func (d *rowDigest) add(v *mvcc.Version) (key, row []byte) {
	d.key, d.row = v.AppendRow(d.key[:0], d.row[:0])
	d.pending = append(append(d.pending, d.key...), d.row...)
	if len(d.pending) >= digestBytes {
		d.sum()
	}
	d.size += int64(len(d.key) + len(d.row))
	return d.key, d.row
}

// sum returns the CRC-32C of all rows.
func (d *rowDigest) sum() uint32 {
	d.checksum = crc32.Update(d.checksum, crc32.MakeTable(crc32.Castagnoli), d.pending)
	d.pending = d.pending[:0]
	return d.checksum
}

// ChangeOf returns a version as an import writes it. It shares the bytes.
func ChangeOf(v *mvcc.Version) importmark.Change {
	return importmark.Change{Key: v.Key, Value: v.Value, CreateRevision: v.CreateRevision, ModRevision: v.Revision, Version: v.Number, Lease: v.Lease}
}
