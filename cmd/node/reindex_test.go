package node

import (
	"errors"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/hawser-kv/hawser/mvcc"
)

// After a crash, the start itself reads the newest events.
func TestStartRebuildsACorruptRevisionIndex(t *testing.T) {
	disk, _ := filled(t)
	withEngine(t, disk, func(db *pebble.DB) error {
		lower, upper := mvcc.EventSpan(2, 2)
		it, err := db.NewIter(&pebble.IterOptions{LowerBound: lower, UpperBound: upper})
		if err != nil {
			return err
		}
		if !it.First() {
			return errors.Join(errors.New("revision 2 has no event"), it.Close())
		}
		return errors.Join(db.Set(it.Key(), []byte{0xff}, pebble.Sync), it.Close())
	})
	n, err := Start(t.Context(), testConfig(disk))
	if err != nil {
		t.Fatal(err)
	}
	defer closeTest(t, n)
	if !n.core.indexRebuilt {
		t.Fatal("the index was not rebuilt")
	}
	c := dial(t, n)
	if resp := <-c.Watch(t.Context(), "a", clientv3.WithRev(2)); len(resp.Events) != 1 || resp.Events[0].Kv.ModRevision != 2 {
		t.Errorf("watch: %v, %v", resp.Events, resp.Err())
	}
	if resp, err := c.Get(t.Context(), "", clientv3.WithPrefix(), clientv3.WithCountOnly()); err != nil || resp.Count != 3 {
		t.Errorf("count: %v, %v", resp, err)
	}
}
