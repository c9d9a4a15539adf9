package integration

import (
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

func TestAnIdleClusterLeavesItsDisksAlone(t *testing.T) {
	if testing.Short() {
		t.Skip("make test-long runs it")
	}
	t.Parallel()
	// A stall is looked for every second.
	const quiet = 5 * time.Second
	for _, members := range []int{1, 3} {
		t.Run(fmt.Sprint(members), func(t *testing.T) {
			t.Parallel()
			var lastWrite atomic.Pointer[time.Time]
			disk := errorfs.Wrap(vfs.Default, errorfs.InjectorFunc(func(op errorfs.Op) error {
				if op.Kind.ReadOrWrite() == errorfs.OpIsWrite {
					lastWrite.Store(new(time.Now()))
				}
				return nil
			}))
			client := testcluster.StartCluster(t, members, testcluster.Options{FS: disk}).Nodes[0].Client()
			ctx := clientv3.WithRequireLeader(t.Context())
			must(t)(client.Put(ctx, "/registry/k", "v"))
			client.Watch(ctx, "/registry/", clientv3.WithPrefix(), clientv3.WithProgressNotify())
			testcluster.Wait(t, func() string { return "a pause in the writes to the disk" }, func() bool {
				must(t)(client.Get(ctx, "/registry/health"))
				must(t)(nil, client.RequestProgress(ctx))
				return time.Since(*lastWrite.Load()) > quiet
			})
		})
	}
}
