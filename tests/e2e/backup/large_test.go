package backup

import (
	"fmt"
	"math/rand/v2"
	"os"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/hawser-kv/hawser/backup/archive"
	"github.com/hawser-kv/hawser/backup/online"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// The data spans several sorted runs, bbolt transactions and messages, all of which reuse buffers,
// and gives the snapshot its largest page size.
func TestLargeValuesSurviveASnapshotAndABackup(t *testing.T) {
	if testing.Short() {
		t.Skip("make test-long runs it")
	}
	t.Parallel()
	n, random, dir := testcluster.Start(t, testcluster.Options{}), rand.NewChaCha8([32]byte{}), t.TempDir()
	c, total := n.Client(), 0
	for range 32 {
		var puts []clientv3.Op
		for i := range 100 {
			value := make([]byte, 4096+100_000*(i/99))
			total += must(random.Read(value))(t)
			puts = append(puts, clientv3.OpPut(fmt.Sprintf("%x", value[:8]), string(value)))
		}
		must(c.Txn(t.Context()).Then(puts...).Commit())(t)
	}
	path := save(t, c)
	if size := must(os.Stat(path))(t).Size(); size > int64(total)*13/10 {
		t.Errorf("a snapshot of %d bytes for values of %d", size, total)
	}
	create(t, dir, n, online.First)
	restored := newHawser(t, 1, 0)
	cfg := restored.restoreConfig(0)
	cfg.RangeBytes = 0
	must(testcluster.RestoreBackup(t.Context(), find(t, dir, archive.Selector{}), cfg))(t)
	want := must(c.HashKV(t.Context(), address(n), 0))(t)
	for _, endpoint := range []string{restoreEtcd(t, path).Endpoint, address(restored.start().Nodes[0])} {
		c := dial(t, endpoint, "")
		must(c.Put(t.Context(), "later", ""))(t)
		if got := must(c.HashKV(t.Context(), endpoint, want.Header.Revision))(t); got.Hash != want.Hash {
			t.Errorf("the hash is %d, want %d", got.Hash, want.Hash)
		}
		must(c.Defragment(t.Context(), endpoint))(t)
	}
}
