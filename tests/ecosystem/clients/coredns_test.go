//go:build linux

package clients

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/hawser-kv/hawser/tests/support/ports"
)

// corefile has no plugin that forwards or caches, so each answer comes from the store.
const corefile = `hawser.test:%s {
	bind 127.0.0.1
	errors
	etcd {
		path /skydns
		endpoint %s
	}
}
`

func TestCoreDNS(t *testing.T) {
	coredns := binary(t, "HAWSER_COREDNS")
	cluster := startHawser(t, 3)
	store := cluster.Client(t, cluster.Members...)
	var endpoints []string
	for _, m := range cluster.Members {
		endpoints = append(endpoints, m.ClientURL())
	}
	address := ports.Loopback(t)
	start(t, coredns, "Corefile", fmt.Sprintf(corefile, portOf(address), strings.Join(endpoints, " ")), "-conf", "Corefile")
	ctx := t.Context()
	resolver := &net.Resolver{PreferGo: true, Dial: func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "tcp", address) // never the system's name server
	}}
	put := func(path, record string, opts ...clientv3.OpOption) {
		t.Helper()
		eventually(t, func() error {
			_, err := store.Put(ctx, "/skydns/test/hawser/"+path, record, opts...)
			return err
		})
	}
	// A failed query is repeated, but the first answer must be right.
	want := func(name string, hosts ...string) {
		t.Helper()
		var found []net.IP
		eventually(t, func() (err error) {
			found, err = resolver.LookupIP(ctx, "ip4", name+".hawser.test.")
			if dns, ok := errors.AsType[*net.DNSError](err); ok && dns.IsNotFound {
				return nil
			}
			return err
		})
		var got []string
		for _, ip := range found {
			got = append(got, ip.String())
		}
		slices.Sort(got)
		slices.Sort(hosts)
		if !slices.Equal(got, hosts) {
			t.Fatalf("%s is %v, want %v", name, got, hosts)
		}
	}

	want("web")
	put("web", `{"host": "127.0.1.1"}`)
	want("web", "127.0.1.1")

	lease, err := store.Grant(ctx, 3600)
	check(t, err)
	put("db/a", `{"host": "127.0.1.2", "port": 5432}`, clientv3.WithLease(lease.ID))
	want("db", "127.0.1.2")
	_, services, err := resolver.LookupSRV(ctx, "", "", "db.hawser.test.")
	if err != nil || len(services) != 1 || services[0].Port != 5432 || services[0].Target != "a.db.hawser.test." {
		t.Fatalf("SRV records: %v, %v", services, err)
	}
	_, err = store.Revoke(ctx, lease.ID)
	check(t, err)
	want("db")

	// One query reads all these records, which exceed the memory of responses.
	var pool []string
	for i := range 200 {
		pool = append(pool, fmt.Sprint("127.0.2.", i))
		put(fmt.Sprint("pool/", i), fmt.Sprintf(`{"host": %q, "note": %q}`, pool[i], strings.Repeat("x", 100<<10)))
	}
	want("pool", pool...)

	for i, m := range cluster.Members {
		m.Kill()
		host := fmt.Sprint("127.0.3.", i)
		put("web", fmt.Sprintf(`{"host": %q}`, host))
		want("web", host)
		check(t, m.Start())
		check(t, cluster.Await(ctx, m))
	}
}
