package etcdfile

import (
	"bytes"
	"encoding/binary"
	"hash/crc32"
	"maps"
	"slices"

	"github.com/hawser-kv/hawser/internal/scratch"
	"github.com/hawser-kv/hawser/mvcc"
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// Status has the values and JSON names of 'etcdutl snapshot status'.
type Status struct {
	// Hash is the CRC-32C of all bucket names, keys and values.
	Hash uint32 `json:"hash"`
	// Revision is that of the last row.
	Revision int64 `json:"revision"`
	// TotalKey counts the live keys.
	TotalKey  int64  `json:"totalKey"`
	TotalSize int64  `json:"totalSize"`
	Version   string `json:"version"`
}

// Status reads every row. It sorts the keys in space to count the live ones, tells progress how
// many more bytes were read, and stops at its error.
func (r *Reader) Status(space scratch.Space, progress func(bytes int) error) (Status, error) {
	s := Status{TotalSize: int64(r.pages) * r.pageBytes, Version: r.StorageVersion()}
	sorter := scratch.NewSorter(space, scratch.DefaultSortBytes)
	defer sorter.Close()
	var v mvcc.Version
	var sortKey []byte
	for _, bucket := range slices.Sorted(maps.Keys(r.buckets)) {
		s.Hash = crc32.Update(s.Hash, castagnoli, []byte(bucket))
		err := r.each(bucket, func(key, value []byte) error {
			s.Hash = crc32.Update(crc32.Update(s.Hash, castagnoli, key), castagnoli, value)
			if err := progress(len(key) + len(value)); err != nil || bucket != keyBucket {
				return err
			}
			if err := decodeVersion(&v, key, value); err != nil {
				return err
			}
			s.Revision = v.Revision
			sortKey = append(binary.BigEndian.AppendUint32(sortKey[:0], uint32(len(v.Key))), v.Key...)
			sortKey = append(sortKey, key[:placeBytes]...)
			return sorter.Add(sortKey, key[placeBytes:]) // The value is the tombstone mark, if any.
		})
		if err != nil {
			return Status{}, err
		}
	}
	var lastKey []byte
	lastLive := false
	err := sorter.Each(func(key, mark []byte) error {
		if key = key[:len(key)-placeBytes]; lastLive && bytes.Equal(key, lastKey) {
			s.TotalKey--
		}
		if lastKey, lastLive = append(lastKey[:0], key...), len(mark) == 0; lastLive {
			s.TotalKey++
		}
		return nil
	})
	return s, err
}
