package past

import (
	"bytes"
	"encoding/binary"

	"github.com/hawser-kv/hawser/internal/scratch"
	"github.com/hawser-kv/hawser/mvcc"
)

// sortedChanges puts the versions of backup files into the order of their revisions, in bounded memory.
type sortedChanges struct {
	sorter *scratch.Sorter
	// newestFirst reverses the order.
	newestFirst, values bool
	key, row            []byte
}

// The sorter's key is a revision, a sub-revision and a key. Its row is a version, a lease, a size and a value.
const placeBytes, numbersBytes = 8 + 4, 3 * 8

func (c *sortedChanges) mask() uint64 {
	if c.newestFirst {
		return ^uint64(0)
	}
	return 0
}

func (c *sortedChanges) add(v *mvcc.Version) error {
	c.key = binary.BigEndian.AppendUint64(c.key[:0], uint64(v.Revision)^c.mask())
	c.key = append(binary.BigEndian.AppendUint32(c.key, v.Sub^uint32(c.mask())), v.Key...)
	c.row = c.row[:0]
	for _, n := range [...]int64{v.Number, v.Lease, int64(len(v.Value))} {
		c.row = binary.BigEndian.AppendUint64(c.row, uint64(n))
	}
	if c.values {
		c.row = append(c.row, v.Value...)
	}
	return c.sorter.Add(c.key, c.row)
}

func (c *sortedChanges) each(visit func(Change) error) error {
	return c.sorter.Each(func(key, row []byte) error {
		number := func(i int) int64 { return int64(binary.BigEndian.Uint64(row[8*i:])) }
		return visit(Change{
			Key: bytes.Clone(key[placeBytes:]), Revision: int64(binary.BigEndian.Uint64(key) ^ c.mask()),
			Version: number(0), Lease: number(1), Size: number(2), Value: bytes.Clone(row[numbersBytes:]),
		})
	})
}
