package integration

import (
	"bytes"
	"fmt"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/cmd/node"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/tests/support/deadline"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

func TestValuesAreCompressed(t *testing.T) {
	t.Parallel()
	value := strings.Repeat("compressible ", 1000)
	c := testcluster.StartCluster(t, 3, testcluster.Options{Tune: func(cfg *node.CoreConfig) {
		cfg.Boundaries = [][]byte{[]byte("b")}
	}})
	ctx, client := t.Context(), c.Nodes[0].Client()
	must(t)(client.Put(ctx, "a", value))
	must(t)(client.Txn(ctx).Then(clientv3.OpPut("a", value), clientv3.OpPut("c", value)).Commit())
	for _, n := range c.Nodes {
		watch := n.Client().Watch(ctx, "", clientv3.WithPrefix(), clientv3.WithRev(1), clientv3.WithPrevKV())
		var events []*clientv3.Event
		for len(events) < 3 {
			events = append(events, deadline.Receive(t, watch).Events...)
		}
		if string(events[1].PrevKv.Value) != value || string(events[2].Kv.Value) != value {
			t.Errorf("events differ from the writes")
		}
		if raw, all := rawVersions(t, n.Inside().Core().DB, value); all != 3 || raw != 0 {
			t.Errorf("%d of %d versions are stored raw", raw, all)
		}
	}
}

// rawVersions counts the version rows, and those that contain the value as it was written.
func rawVersions(t *testing.T, db *pebble.DB, value string) (raw, all int) {
	lower, upper := mvcc.VersionSpan(nil, nil)
	it, err := db.NewIter(&pebble.IterOptions{LowerBound: lower, UpperBound: upper, SkipPoint: mvcc.IsHeadKey})
	if err != nil {
		t.Fatal(err)
	}
	for ok := it.First(); ok; ok = it.Next() {
		if all++; bytes.Contains(it.Value(), []byte(value)) {
			raw++
		}
	}
	if err := it.Close(); err != nil {
		t.Fatal(err)
	}
	return raw, all
}

// The manual's way out of NOSPACE, when only the compressible values go and writes resume at once.
func TestQuotaIsFreeRightAfterCompressedValuesAreRemoved(t *testing.T) {
	t.Parallel()
	const quota, size = 16 * mib, 256 * kib
	n := testcluster.Start(t, testcluster.Options{Configure: func(cfg *config.Config) { cfg.QuotaBackendBytes = quota }})
	ctx, client := t.Context(), n.Client()
	zeros, random := string(make([]byte, size)), string(testcluster.Incompressible(size))
	const each = quota / size * 7 / 16
	for i := range each {
		must(t)(client.Put(ctx, fmt.Sprint("r", i), random))
		must(t)(client.Put(ctx, fmt.Sprint("z", i), zeros))
	}
	deleted, err := client.Delete(ctx, "z", clientv3.WithPrefix())
	if err != nil {
		t.Fatal(err)
	}
	must(t)(client.Compact(ctx, deleted.Header.Revision, clientv3.WithCompactPhysical()))
	must(t)(client.Defragment(ctx, client.Endpoints()[0]))
	if _, inUse := n.Inside().Core().Size(); inUse > each*size*9/8 {
		t.Errorf("%d bytes are in use, and %d are left", inUse, each*size)
	}
	for i := range each {
		must(t)(client.Put(ctx, fmt.Sprint("n", i), zeros))
	}
}
