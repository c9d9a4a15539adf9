package engine

import (
	"encoding/binary"
	"testing"

	"github.com/cockroachdb/pebble/v2"

	"github.com/hawser-kv/hawser/internal/durable"
)

func TestLSMCompactionsLeaveTheOlderRevisionIndexAlone(t *testing.T) {
	s := newBlobStore(t, 2)
	s.close()
	s.manualCompactions = true
	s.must(s.open(2))
	count := []byte{durable.CountPrefix, 1}
	var events uint64
	// write appends to the index, changes a count, compacts the tables with counts, and returns the bytes rewritten.
	write := func(size int) uint64 {
		row := make([]byte, 512)
		for range size / len(row) {
			events++
			_, _ = s.random.Read(row)
			b := s.DB.NewBatch()
			s.must(b.Set(binary.BigEndian.AppendUint64([]byte{durable.EventPrefix}, events), row, nil))
			s.must(b.Set(count, row[:8], nil))
			s.must(b.Commit(pebble.NoSync))
		}
		s.must(s.DB.Flush())
		before := s.DB.Metrics().Total().TableBytesCompacted
		s.must(s.DB.Compact(t.Context(), count, []byte{durable.CountPrefix + 1}, false))
		return s.DB.Metrics().Total().TableBytesCompacted - before
	}
	write(minIndexTableBytes * 5 / 4)
	tables := s.DB.Metrics().Levels[6].TablesCount
	for range 3 {
		if rewritten := write(64 << 10); rewritten > 256<<10 {
			t.Errorf("64 KiB of new events made a compaction write %d bytes", rewritten)
		}
	}
	if now := s.DB.Metrics().Levels[6].TablesCount; now != tables {
		t.Errorf("small compactions turned %d tables into %d", tables, now)
	}
	it, err := s.DB.NewIter(&pebble.IterOptions{LowerBound: []byte{durable.EventPrefix}})
	s.must(err)
	var rows uint64
	for it.First(); it.Valid(); it.Next() {
		rows++
	}
	s.must(it.Close())
	if rows != events+1 {
		t.Errorf("found %d rows, want %d events and a count", rows, events)
	}
}
