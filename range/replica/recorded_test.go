package replica

import (
	"encoding/hex"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/hawser-kv/hawser/internal/durable"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// The row of a descriptor as data directories have it.
func TestRecordedDescriptor(t *testing.T) {
	db, err := pebble.Open("", &pebble.Options{FS: vfs.NewMem()})
	if err != nil {
		t.Fatal(err)
	}
	defer db.Close()
	desc := &rangepb.RangeDescriptor{RangeId: 7, Start: []byte("a"), End: []byte("m"), Epoch: 3, Replicas: []*rangepb.Replica{{ReplicaId: 1, NodeId: 9}}}
	b := db.NewBatch()
	if err := stageDescriptor(b, desc, false); err != nil {
		t.Fatal(err)
	}
	if err := b.Commit(pebble.NoSync); err != nil {
		t.Fatal(err)
	}
	key := durable.GroupKey(7, durable.KindDescriptor)
	row, closer, err := db.Get(key)
	if err != nil {
		t.Fatal(err)
	}
	defer closer.Close()
	const want = "0108071201611a016d20032a04080910014701ca44"
	if got := hex.EncodeToString(row); got != want {
		t.Errorf("this release writes %s, want %s", got, want)
	}
	newer := durable.Rows{Format: clipRows.Format + 1, BigEndian: true}
	if _, err := DecodeDescriptor(key, newer.Seal(newer.Begin(nil), 0, key)); !durable.IsNewer(err) {
		t.Errorf("a descriptor of a newer release: %v", err)
	}
}
