package backup

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/hawser-kv/hawser/backup/archive"
	"github.com/hawser-kv/hawser/backup/online"
	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/internal/scratch"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

func TestRestorePrefix(t *testing.T) {
	// The limit is below the size of the restore's transactions.
	n := testcluster.Start(t, testcluster.Options{Splits: []string{"/p/c"}, Configure: func(c *config.Config) { c.MaxTxnOps = 3 }})
	c, ctx, dir := n.Client(), t.Context(), t.TempDir()
	put := func(value string, keys ...string) {
		for _, key := range keys {
			must(c.Put(ctx, key, value))(t)
		}
	}
	lease := must(c.Grant(ctx, leaseTTL))(t).ID
	put("older", "/p/b", "/p/deleted")
	create(t, dir, n, online.First)
	put("old", "/p", "/p/b", "/p/d", "/p/e", "/p0")
	must(c.Put(ctx, "/p/leased", "old", clientv3.WithLease(lease)))(t)
	revision := must(c.Delete(ctx, "/p/deleted"))(t).Header.Revision
	put("newer", "/p/b", "/p/later")
	create(t, dir, n, "")
	point := find(t, dir, archive.Selector{Revision: revision})
	for _, tc := range []struct {
		existing online.Existing
		has      []string
		want     string
		result   online.PrefixCounts
	}{
		{online.Fail, nil, "b=old d=old e=old leased=old", online.PrefixCounts{Written: 4, LeasesGranted: 1, Begun: true}},
		{online.Fail, []string{"/p/z"}, "z=new", online.PrefixCounts{}},
		{online.Keep, []string{"/p/a", "/p/d"}, "a=new b=old d=new e=old leased=old", online.PrefixCounts{Written: 3, Kept: 1, Begun: true}},
		{online.Overwrite, []string{"/p/a", "/p/d"}, "a=new b=old d=old e=old leased=old", online.PrefixCounts{Written: 4, Begun: true}},
		{online.Replace, []string{"/p/a", "/p/c", "/p/d", "/p/z"}, "b=old d=old e=old leased=old", online.PrefixCounts{Written: 4, Deleted: 3, Begun: true}},
	} {
		if tc.result.LeasesGranted > 0 {
			must(c.Revoke(ctx, lease))(t)
		}
		must(c.Delete(ctx, "/p/", clientv3.WithPrefix()))(t)
		put("new", append(tc.has, "/p", "/p0")...)
		result, err := testcluster.RestorePrefix(ctx, connect(t, n), point, online.PrefixOptions{
			Prefix: []byte("/p/"), Existing: tc.existing, Yes: true, Space: scratch.Space{Dir: t.TempDir()},
		})
		if result != tc.result || (err == nil) != result.Begun || err != nil && !errors.Is(err, online.ErrPrefixNotEmpty) {
			t.Errorf("%s: %+v, %v", tc.existing, result, err)
		}
		var got []string
		for _, kv := range must(c.Get(ctx, "/", clientv3.WithPrefix()))(t).Kvs {
			got = append(got, fmt.Sprintf("%s=%s", strings.TrimPrefix(string(kv.Key), "/p/"), kv.Value))
			if (kv.Lease == int64(lease)) != (string(kv.Key) == "/p/leased") {
				t.Errorf("%s: %s", tc.existing, describe(kv))
			}
		}
		if want := "/p=new " + tc.want + " /p0=new"; strings.Join(got, " ") != want {
			t.Errorf("%s: got %q, want %q", tc.existing, got, want)
		}
	}
}

// Both sides have several pages of keys, and the values exceed the size of one request.
func TestReplaceManyKeys(t *testing.T) {
	n, dir := testcluster.Start(t, testcluster.Options{}), t.TempDir()
	c := n.Client()
	fill := func(step int, value string) {
		for i := range 12 {
			var puts []clientv3.Op
			for j := range 100 {
				puts = append(puts, clientv3.OpPut(fmt.Sprintf("%05d", step*(100*i+j)), value))
			}
			must(c.Txn(t.Context()).Then(puts...).Commit())(t)
		}
	}
	fill(2, strings.Repeat("v", 2000))
	create(t, dir, n, online.First)
	fill(3, "new")
	result := must(testcluster.RestorePrefix(t.Context(), connect(t, n), find(t, dir, archive.Selector{}), online.PrefixOptions{
		Existing: online.Replace, Yes: true, Space: scratch.Space{Dir: t.TempDir()},
	}))(t)
	if count := must(c.Get(t.Context(), "", clientv3.WithFromKey(), clientv3.WithCountOnly()))(t).Count; count != 1200 || result.Written != 1200 || result.Deleted != 800 {
		t.Errorf("%d keys after %+v", count, result)
	}
}

// A transaction is larger than the put that it holds, and a comparison repeats the key.
func TestRestorePrefixOfTheLargestPuts(t *testing.T) {
	t.Parallel()
	const limit = 4096
	n := testcluster.Start(t, testcluster.Options{Configure: func(c *config.Config) { c.MaxRequestBytes = limit }})
	c, ctx, dir := n.Client(), t.Context(), t.TempDir()
	putLargest := func(put func(padding string) clientv3.Op) (key string) {
		for size := limit; ; size-- {
			op := put(strings.Repeat("x", size))
			if _, err := c.Do(ctx, op); !errors.Is(err, rpctypes.ErrRequestTooLarge) {
				check(t, err)
				return string(op.KeyBytes())
			}
		}
	}
	lease := must(c.Grant(ctx, leaseTTL))(t).ID
	long := putLargest(func(padding string) clientv3.Op { return clientv3.OpPut("a"+padding, "old") })
	must(c.Put(ctx, "b", "old"))(t)
	putLargest(func(padding string) clientv3.Op { return clientv3.OpPut("c", padding, clientv3.WithLease(lease)) })
	create(t, dir, n, online.First)
	want := liveKeys(t, address(n), "")
	restore := func(existing online.Existing, want online.PrefixCounts) []string {
		t.Helper()
		want.Begun = want.Written > 0
		opts := online.PrefixOptions{Existing: existing, Yes: true, Space: scratch.Space{Dir: t.TempDir()}}
		if got, err := testcluster.RestorePrefix(ctx, connect(t, n), find(t, dir, archive.Selector{}), opts); got != want || err != nil {
			t.Errorf("%s: %+v, %v, want %+v", existing, got, err, want)
		}
		return liveKeys(t, address(n), "")
	}
	for _, existing := range []online.Existing{online.Fail, online.Keep, online.Overwrite} {
		must(c.Revoke(ctx, lease))(t)
		must(c.Delete(ctx, "", clientv3.WithFromKey()))(t)
		wantSame(t, string(existing), restore(existing, online.PrefixCounts{Written: 3, LeasesGranted: 1}), want)
	}
	must(c.Put(ctx, long, "new"))(t)
	putLargest(func(padding string) clientv3.Op { return clientv3.OpPut("d"+padding, "") })
	changed := liveKeys(t, address(n), "")
	wantSame(t, "keep", restore(online.Keep, online.PrefixCounts{Kept: 3}), changed)
	wantSame(t, "replace", restore(online.Replace, online.PrefixCounts{Written: 3, Deleted: 1}), want)
}
