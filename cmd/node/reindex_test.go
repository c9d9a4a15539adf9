package node

import (
	"bytes"
	"errors"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/hawser-kv/hawser/internal/durable"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/tests/support/deadline"
)

// addMalformedEvent adds a last row to the revision index that names no key.
func addMalformedEvent(db *pebble.DB) error {
	key, _ := mvcc.EventSpan(1000, 1000)
	return db.Set(key, []byte{0xff}, pebble.Sync)
}

// The start itself reads the newest event.
func TestStartRebuildsACorruptRevisionIndex(t *testing.T) {
	disk, _ := filled(t)
	withEngine(t, disk, addMalformedEvent)
	n, err := Start(t.Context(), testConfig(disk))
	if err != nil {
		t.Fatal(err)
	}
	defer closeTest(t, n)
	if !n.core.Integrity.Index.Rebuilt() {
		t.Fatal("the index was not rebuilt")
	}
	c := dial(t, n)
	if resp := deadline.Receive(t, c.Watch(t.Context(), "a", clientv3.WithRev(2))); len(resp.Events) != 1 || resp.Events[0].Kv.ModRevision != 2 {
		t.Errorf("watch: %v, %v", resp.Events, resp.Err())
	}
	if resp, err := c.Get(t.Context(), "", clientv3.WithPrefix(), clientv3.WithCountOnly()); err != nil || resp.Count != 3 {
		t.Errorf("count: %v, %v", resp, err)
	}
}

// replaceFirstRow overwrites the first row of a span, and returns its old value.
func replaceFirstRow(db *pebble.DB, lower, upper, value []byte) (old []byte, err error) {
	it, err := db.NewIter(&pebble.IterOptions{LowerBound: lower, UpperBound: upper})
	if err != nil {
		return nil, err
	}
	if !it.First() {
		return nil, errors.Join(errors.New("the span has no row"), it.Close())
	}
	old = bytes.Clone(it.Value())
	return old, errors.Join(db.Set(it.Key(), value, pebble.Sync), it.Close())
}

// A corrupt version prevents the rebuild until its replica has been replaced.
func TestFailedIndexRebuildIsRepeatedAtTheNextStart(t *testing.T) {
	disk, _ := filled(t)
	start := func() (rebuilt, corrupt bool) {
		n, err := Start(t.Context(), testConfig(disk))
		if err != nil {
			t.Fatal(err)
		}
		defer closeTest(t, n)
		_, corrupt = n.core.Damaged()
		return n.core.Integrity.Index.Rebuilt(), corrupt
	}
	start() // After a clean stop, a start does not read the events.
	var version []byte
	lower, upper := mvcc.VersionSpan([]byte("a"), []byte("b"))
	withEngine(t, disk, func(db *pebble.DB) (err error) {
		first, end := mvcc.EventSpan(2, 2)
		if _, err := replaceFirstRow(db, first, end, []byte{0xff}); err != nil {
			return err
		}
		version, err = replaceFirstRow(db, lower, upper, []byte{0xff})
		return errors.Join(err, db.Set(durable.NodeKey("suspect-index"), nil, pebble.Sync))
	})
	for i := range 2 {
		if rebuilt, corrupt := start(); rebuilt || !corrupt {
			t.Fatalf("start %d with a corrupt version: rebuilt %t, corrupt %t", i, rebuilt, corrupt)
		}
	}
	withEngine(t, disk, func(db *pebble.DB) error {
		_, err := replaceFirstRow(db, lower, upper, version)
		return err
	})
	if rebuilt, corrupt := start(); !rebuilt || corrupt {
		t.Errorf("after the repair: rebuilt %t, corrupt %t", rebuilt, corrupt)
	}
}

// heldExciser calls meanwhile once the old index is gone.
type heldExciser struct {
	mvcc.Exciser
	meanwhile func()
}

func (x heldExciser) Excise(lower, upper []byte) error {
	defer x.meanwhile()
	return x.Exciser.Excise(lower, upper)
}

func TestWatcherOfASingleNodeWaitsForTheIndex(t *testing.T) {
	disk, _ := filled(t)
	var n *Node
	for i := range 2 { // After a clean stop, no event is in memory.
		var err error
		if n, err = Start(t.Context(), testConfig(disk)); err != nil {
			t.Fatal(err)
		}
		if _, err := dial(t, n).Get(t.Context(), "z"); err != nil {
			t.Fatal(err)
		}
		if i == 0 {
			closeTest(t, n)
		}
	}
	defer closeTest(t, n)
	c := dial(t, n)
	var watch clientv3.WatchChan
	err := mvcc.Reindexer{Store: n.core.MVCC}.Rebuild(heldExciser{n.core.engine, func() {
		watch = c.Watch(t.Context(), "a", clientv3.WithRev(2))
		for n.core.Watch.Stats().Reads < 2 {
			if _, err := c.Put(t.Context(), "a", "later"); err != nil {
				t.Fatal(err)
			}
			select {
			case resp := <-watch:
				t.Fatalf("during the rebuild: %v, %v", resp.Events, resp.Err())
			default:
			}
		}
	}})
	if resp := deadline.Receive(t, watch); err != nil || len(resp.Events) == 0 || resp.Events[0].Kv.ModRevision != 2 {
		t.Errorf("watch: %v, %v; rebuild: %v", resp.Events, resp.Err(), err)
	}
}
