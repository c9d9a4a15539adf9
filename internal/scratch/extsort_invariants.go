package scratch

import (
	"bytes"
	"hash/crc32"

	"github.com/hawser-kv/hawser/internal/invariants"
)

// tally is a digest of records that does not depend on their order.
type tally struct{ records, checksums uint64 }

func (t *tally) add(key, value []byte) {
	t.records++
	t.checksums += uint64(crc32.Checksum(key, castagnoli))<<32 | uint64(crc32.Update(crc32.ChecksumIEEE(key), castagnoli, value))
}

// verifyEach is Each, and checks that the keys ascend and that the records are those that were added.
func (s *Sorter) verifyEach(visit func(key, value []byte) error) error {
	var visited tally
	var last []byte
	err := s.each(func(key, value []byte) error {
		if bytes.Compare(key, last) < 0 {
			invariants.Failf("sort: %q follows %q", key, last)
		}
		last = append(last[:0], key...)
		visited.add(key, value)
		return visit(key, value)
	})
	if err == nil && visited != s.added {
		invariants.Failf("sort: the records are %+v, and those that were added %+v", visited, s.added)
	}
	return err
}
