package host

import (
	"bytes"
	"errors"
	"testing"

	"github.com/cockroachdb/pebble/v2"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/range/engine"
	"github.com/hawser-kv/hawser/range/snapshot"
)

// Readers skip a corrupt block under a range deletion, but an excise beside it would still drop
// the rest of its table.
func TestInstallBesideADeletedCorruptBlockLosesNothing(t *testing.T) {
	for _, c := range []struct {
		corrupt, deleteFrom, deleteTo string
		atEnd                         bool
	}{{"m", "g05000", "n00500", false}, {"t", "n05000", "u00500", true}} {
		t.Run(c.corrupt, func(t *testing.T) {
			r, ranges := fourRanges(t)
			r = r.corruptBlock(c.corrupt)
			lower, upper := mvcc.VersionSpan([]byte(c.deleteFrom), []byte(c.deleteTo))
			must(t, r.engine.DB.DeleteRange(lower, upper, pebble.Sync))
			var edge *snapshot.EdgeError
			if err := r.await(r.receive(stream(t, ranges[2], "n"))); !errors.As(err, &edge) || edge.AtEnd != c.atEnd || !engine.IsDamage(err) {
				t.Errorf("install: %v, at edge %+v", err, edge)
			}
			must(t, r.engine.DB.Flush()) // An excise may wait for it.
			for _, key := range []string{"a00000", "u05000"} {
				it, err := r.engine.DB.NewIter(nil)
				must(t, err)
				lower, upper := mvcc.VersionSpan([]byte(key), []byte(key+"\x00"))
				if !it.SeekGE(lower) || bytes.Compare(it.Key(), upper) >= 0 {
					t.Errorf("key %s is lost", key)
				}
				must(t, it.Close())
			}
		})
	}
}
