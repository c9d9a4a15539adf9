package past

import (
	"bytes"
	"encoding/binary"

	"github.com/hawser-kv/hawser/mvcc"
)

// order is a mask for the bits of a version's place.
type order uint64

const oldestFirst, newestFirst order = 0, 1<<64 - 1

// The sorter's key is a revision, a sub-revision and a key. Its row is a version, a lease, a size and a value.
const placeBytes, numbersBytes = 8 + 4, 3 * 8

// sortVersions visits the versions that read finds in the order of their revisions, in bounded memory.
func (s *Source) sortVersions(mask order, values bool, visit func(Change) error, read func(found func(*mvcc.Version) error) error) error {
	sorter := s.newSorter()
	defer sorter.Close()
	var key, row []byte
	if err := read(func(v *mvcc.Version) error {
		key = binary.BigEndian.AppendUint64(key[:0], uint64(v.Revision)^uint64(mask))
		key = append(binary.BigEndian.AppendUint32(key, v.Sub^uint32(mask)), v.Key...)
		row = row[:0]
		for _, n := range [...]int64{v.Number, v.Lease, int64(len(v.Value))} {
			row = binary.BigEndian.AppendUint64(row, uint64(n))
		}
		if values {
			row = append(row, v.Value...)
		}
		return sorter.Add(key, row)
	}); err != nil {
		return err
	}
	return sorter.Each(func(key, row []byte) error {
		number := func(i int) int64 { return int64(binary.BigEndian.Uint64(row[8*i:])) }
		return visit(Change{
			Key: bytes.Clone(key[placeBytes:]), Revision: int64(binary.BigEndian.Uint64(key) ^ uint64(mask)),
			Version: number(0), Lease: number(1), Size: number(2), Value: bytes.Clone(row[numbersBytes:]),
		})
	})
}
