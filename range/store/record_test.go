package store

import (
	"hash/crc32"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/batchrepr"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/hawser-kv/hawser/internal/durable"
)

// The engine's log knows a record by its CRC-32C. Those of two records that differ in a
// sealed row alone are the same, so one that is half of each was taken for whole.
func TestRecordsOfSealedRowsDiffer(t *testing.T) {
	db, err := pebble.Open("", &pebble.Options{FS: vfs.NewMem()})
	if err != nil {
		t.Fatal(err)
	}
	defer db.Close()
	rows, key := durable.Rows{Format: 1}, []byte("key")
	sum := func(payload string, ends func(*pebble.Batch) error) uint32 {
		t.Helper()
		b := db.NewBatch()
		defer b.Close()
		if err := b.Set(key, rows.Seal(append(rows.Begin(nil), payload...), 0, key), nil); err != nil {
			t.Fatal(err)
		}
		if err := ends(b); err != nil {
			t.Fatal(err)
		}
		return crc32.Checksum(b.Repr()[batchrepr.HeaderLen:], crc32.MakeTable(crc32.Castagnoli))
	}
	as := func(*pebble.Batch) error { return nil }
	if sum("term 5", as) != sum("term 6", as) {
		t.Error("sealed rows differ by themselves: distinguish is not needed")
	}
	if sum("term 5", distinguish) == sum("term 6", distinguish) {
		t.Error("records of different rows have the same checksum")
	}
}
