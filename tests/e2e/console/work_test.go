package console

import (
	"context"
	"crypto/rand"
	"fmt"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/tests/support/processes"
)

// BenchmarkWork compares the work that `top` estimates with the CPU time of three members, for each kind of
// request. The prices in proxy/inspect are right as far as cpu-µs/work is the same for all of them.
func BenchmarkWork(b *testing.B) {
	binary := os.Getenv("HAWSER_BINARY")
	if binary == "" {
		b.Skip("HAWSER_BINARY must name the server")
	}
	cluster, ctx := processes.Run(b, processes.Options{Binary: binary, Dir: b.TempDir()}), b.Context()
	c := cluster.Client(b, cluster.Members...)
	check := func(_ any, err error) {
		if err != nil {
			b.Error(err)
		}
	}
	values := make([]byte, 1<<20)
	_, _ = rand.Read(values) // never fails
	fill := func(prefix string, keys, size int) {
		for first := 0; first < keys; first += 100 {
			var puts []clientv3.Op
			for i := first; i < first+100; i++ {
				puts = append(puts, clientv3.OpPut(fmt.Sprintf("%s%05d", prefix, i), string(values[i:i+size])))
			}
			check(c.Txn(ctx).Then(puts...).Commit())
		}
	}
	fill("small/", 10_000, 100)
	fill("large/", 1000, 8<<10)
	lease, err := c.Grant(ctx, 600)
	check(lease, err)
	get := func(key string, opts ...clientv3.OpOption) func(int) {
		return func(int) { check(c.Get(ctx, key, opts...)) }
	}
	put := func(prefix string, size int) func(int) {
		return func(i int) { check(c.Put(ctx, fmt.Sprint(prefix, i), string(values[i%1000:][:size]))) }
	}
	all, none := clientv3.WithPrefix(), clientv3.WithMinModRev(1<<40)
	for _, load := range []struct {
		name     string
		watchers int
		request  func(i int)
	}{
		{"get", 0, get("small/00001")},
		{"list-10", 0, get("small/0000", all)},
		{"list-1000", 0, get("small/00", all)},
		{"list-100-of-8KiB", 0, get("large/000", all)},
		{"count", 0, get("small/", all, clientv3.WithCountOnly())},
		{"filter-10000", 0, get("small/", all, none)},
		{"filter-1000-of-8KiB", 0, get("large/", all, none)},
		{"sort-10000", 0, get("small/", all, clientv3.WithSort(clientv3.SortByValue, clientv3.SortAscend), clientv3.WithLimit(1))},
		{"txn-of-100-gets", 0, func(int) {
			check(c.Txn(ctx).Then(slices.Repeat([]clientv3.Op{clientv3.OpGet("small/00001")}, 100)...).Commit())
		}},
		{"lease-ttl", 0, func(int) { check(c.TimeToLive(ctx, lease.ID)) }},
		{"lease-grant", 0, func(int) { check(c.Grant(ctx, 600)) }},
		{"put", 0, put("put/", 100)},
		{"put-watched-by-50", 50, put("watched/", 100)},
		{"txn-of-100-puts", 0, func(i int) { fill(fmt.Sprint("txn/", i, "/"), 100, 100) }},
		{"put-and-delete-100", 0, func(i int) {
			fill(fmt.Sprint("gone/", i, "/"), 100, 100)
			check(c.Delete(ctx, fmt.Sprint("gone/", i, "/"), all))
		}},
		{"put-64KiB", 0, put("big/", 64<<10)},
	} {
		b.Run(load.name, func(b *testing.B) {
			watching, stop := context.WithCancel(ctx)
			defer stop()
			for range load.watchers {
				events := c.Watch(watching, "watched/", all)
				go func() {
					for range events {
					}
				}()
			}
			for b.Loop() {
				measureWork(b, cluster, adminpb.NewAdminClient(c.ActiveConnection()), load.request)
			}
		})
	}
}

// measureWork runs 16 clients for two and a half seconds. Top's window of one second, and the rest of the
// current one, then lie within the load.
func measureWork(b *testing.B, cluster *processes.Cluster, admin adminpb.AdminClient, request func(i int)) {
	cpu := func() (sum time.Duration) {
		for _, m := range cluster.Members {
			u, err := m.Usage()
			if err != nil {
				b.Fatal(err)
			}
			sum += u.CPU
		}
		return sum
	}
	var requests atomic.Int64
	var clients sync.WaitGroup
	before, began := cpu(), time.Now()
	for range 16 {
		clients.Go(func() {
			for time.Since(began) < 2500*time.Millisecond {
				request(int(requests.Add(1)))
			}
		})
	}
	clients.Wait()
	used, seconds := float64((cpu() - before).Microseconds()), time.Since(began).Seconds()
	top, err := admin.Top(b.Context(), &adminpb.TopRequest{WindowSeconds: 1})
	if err != nil {
		b.Fatal(err)
	}
	b.ReportMetric(0, "ns/op")
	b.ReportMetric(used/float64(requests.Load()), "cpu-µs/request")
	b.ReportMetric(used/seconds/float64(top.Total.Work), "cpu-µs/work")
}
