package replica

import (
	"bytes"
	"errors"
	"fmt"
	"reflect"
	"testing"

	"github.com/hawser-kv/hawser/internal/durable"
)

func TestTombstoneRow(t *testing.T) {
	want := Tombstone{RangeID: 7, MinReplicaID: 3, Start: []byte("m"), Epoch: 4}
	row := want.Row()
	const recorded = "01746f6d6273746f6e652f0000000000000007=02000000000000000300000000000000046d15b7caa4"
	if got := fmt.Sprintf("%x=%x", row.Key, row.Value); got != recorded {
		t.Errorf("the bytes have changed: %s", got)
	}
	if got, err := decodeTombstone(row.Key, row.Value); err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("decoded %+v, %v", got, err)
	}
	bad := [][]byte{tombstoneRows.Seal(tombstoneRows.Begin(nil), 0, row.Key), Tombstone{RangeID: 8}.Row().Value}
	for i := range row.Value {
		flipped := bytes.Clone(row.Value)
		flipped[i] ^= 2
		bad = append(bad, flipped, row.Value[:i])
	}
	for _, value := range bad {
		if _, err := decodeTombstone(row.Key, value); !errors.Is(err, ErrCorrupt) {
			t.Errorf("%x: %v", value, err)
		}
	}
	if _, err := decodeTombstone(row.Key, tombstoneRows.Seal([]byte{tombstoneFormat + 1}, 0, row.Key)); !durable.IsNewer(err) {
		t.Errorf("a newer format: %v", err)
	}
}
