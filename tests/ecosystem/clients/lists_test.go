//go:build linux

package clients

import (
	"fmt"
	"io"
	"net/http"
	"path/filepath"
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/hawser-kv/hawser/tests/support/processes"
)

func TestListsLargerThanTheMemoryLimit(t *testing.T) {
	const keys, valueBytes, batch = 15_000, 20_000, 50
	ctx := t.Context()
	cluster := startHawser(t, 1)
	member := cluster.Members[0]
	proxy, err := cluster.StartProxy(ctx, memoryFlag)
	check(t, err)
	t.Setenv("TMPDIR", filepath.Join(t.TempDir(), "missing"))
	diskless, err := cluster.StartProxy(ctx, memoryFlag)
	check(t, err)

	store := cluster.Client(t, member)
	key := func(i int) string { return fmt.Sprintf("k%07d", i) }
	value := func(i int) string { return strings.Repeat(key(i), valueBytes/len(key(i))) }
	for first := 0; first < keys; first += batch {
		var puts []clientv3.Op
		for i := first; i < first+batch; i++ {
			puts = append(puts, clientv3.OpPut(key(i), value(i)))
		}
		_, err := store.Txn(ctx).Then(puts...).Commit()
		check(t, err)
	}

	response, err := http.Post(member.ClientURL()+"/v3/kv/range", "application/json", strings.NewReader(`{"key": "aw==", "range_end": "bA=="}`))
	check(t, err)
	defer response.Body.Close()
	if n, err := io.Copy(io.Discard, response.Body); err != nil || n < keys*valueBytes/3*4 {
		t.Errorf("the JSON gateway: %s, %d bytes, %v", response.Status, n, err)
	}

	for name, server := range map[string]*processes.Member{"member": member, "proxy": proxy, "proxy without scratch space": diskless} {
		client := cluster.Client(t, server)
		page, err := client.Get(ctx, key(0), clientv3.WithRange("l"), clientv3.WithLimit(keys+1))
		check(t, err)
		for i, kv := range page.Kvs {
			if string(kv.Key) != key(i) || string(kv.Value) != value(i) {
				t.Fatalf("%s: row %d is %s=%.20s", name, i, kv.Key, kv.Value)
			}
		}
		usage, err := server.Usage()
		check(t, err)
		t.Logf("%s: %d keys, with a peak of %d MiB", name, len(page.Kvs), usage.PeakBytes>>20)
		if len(page.Kvs) != keys || page.More || usage.PeakBytes > memoryLimit {
			t.Errorf("%s: want all keys in one page, within the memory limit", name)
		}
	}
}
