package integration

import (
	"fmt"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/hawser-kv/hawser/tests/support/deadline"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// A proxy without data answers as the node does, and its watchers get the same.
func TestProxyWithoutData(t *testing.T) {
	t.Parallel()
	n := testcluster.Start(t, testcluster.Options{Splits: []string{"k3", "k6"}})
	p := testcluster.StartDataless(t, n, testcluster.DatalessOptions{ChunkBytes: 100})
	there, here := n.Client(), p.Client()
	ctx := t.Context()
	watch := here.Watch(ctx, "k", clientv3.WithPrefix(), clientv3.WithPrevKV(), clientv3.WithRev(1))
	for i := range 10 {
		c := []*clientv3.Client{here, there}[i%2]
		if _, err := c.Put(ctx, fmt.Sprintf("k%d", i), "v"); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := here.Delete(ctx, "k2", clientv3.WithRange("k8")); err != nil {
		t.Fatal(err)
	}
	got, want := 0, 16
	for got < want {
		r := deadline.Receive(t, watch)
		if err := r.Err(); err != nil {
			t.Fatal(err)
		}
		got += len(r.Events)
	}
	if got != want {
		t.Errorf("%d events, want %d", got, want)
	}
	for _, opts := range [][]clientv3.OpOption{
		{clientv3.WithPrefix()}, {clientv3.WithPrefix(), clientv3.WithLimit(3)}, {clientv3.WithPrefix(), clientv3.WithCountOnly()},
		{clientv3.WithPrefix(), clientv3.WithSerializable()}, {clientv3.WithPrefix(), clientv3.WithRev(8)},
	} {
		a, err := here.Get(ctx, "k", opts...)
		if err != nil {
			t.Fatal(err)
		}
		b, err := there.Get(ctx, "k", opts...)
		if err != nil {
			t.Fatal(err)
		}
		if fmt.Sprint(a.Kvs, a.Count, a.More) != fmt.Sprint(b.Kvs, b.Count, b.More) {
			t.Errorf("%v\n%v", a, b)
		}
	}
}

// Leases work through a proxy without data, which finds their keys on other nodes and is
// asked to revoke none by itself.
func TestLeasesThroughAProxyWithoutData(t *testing.T) {
	n := testcluster.Start(t, testcluster.Options{Splits: []string{"k3", "k6"}})
	p := testcluster.StartDataless(t, n, testcluster.DatalessOptions{ChunkBytes: 100})
	here, there := p.Client(), n.Client()
	ctx := t.Context()
	granted, err := here.Grant(ctx, 600)
	if err != nil {
		t.Fatal(err)
	}
	other, err := there.Grant(ctx, 2)
	if err != nil {
		t.Fatal(err)
	}
	const keys = 40
	for i := range keys {
		c := []*clientv3.Client{here, there}[i%2]
		if _, err := c.Put(ctx, fmt.Sprintf("k%d/%d", i%9, i), "v", clientv3.WithLease(granted.ID)); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := here.Put(ctx, "k4/other", "v", clientv3.WithLease(other.ID)); err != nil {
		t.Fatal(err)
	}
	if l, err := here.TimeToLive(ctx, granted.ID, clientv3.WithAttachedKeys()); err != nil || len(l.Keys) != keys {
		t.Errorf("%v, %v, want %d keys", l, err, keys)
	}
	if r, err := here.KeepAliveOnce(ctx, granted.ID); err != nil || r.TTL != 600 {
		t.Errorf("%v, %v", r, err)
	}
	if _, err := here.Revoke(ctx, granted.ID); err != nil {
		t.Fatal(err)
	}
	// The other one expires.
	testcluster.Wait(t, func() string { return "the end of all keys" }, func() bool {
		left, err := here.Get(ctx, "k", clientv3.WithPrefix())
		return err == nil && len(left.Kvs) == 0
	})
}
