package integration

import (
	"bytes"
	"context"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/cmd/node"
	"github.com/hawser-kv/hawser/proxy"
	"github.com/hawser-kv/hawser/proxy/admission"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// A stalled disk keeps the flood in place for as long as the test needs.
func TestAFloodIsRejectedAndOthersAreServed(t *testing.T) {
	const flood, budget = 200, 4 << 20
	disk := testcluster.NewGate()
	defer disk.Open()
	n := testcluster.Start(t, testcluster.Options{
		FS: disk.FS(vfs.Default), Splits: []string{"m"},
		Tune: func(c *node.CoreConfig) { c.Requests.MaxBytes = budget },
	})
	heavy, quiet, gate := n.Client(), n.Client(), n.Inside().Core().Keyspace.Admission
	lease, err := quiet.Grant(t.Context(), 600)
	if err != nil {
		t.Fatal(err)
	}
	stats := func(lane admission.Lane) admission.LaneStats { all, _ := gate.Stats(); return all[lane] }
	smallWrites := stats(admission.Write).Admitted
	// A split is answered when it is decided. Applying it needs the disk, and this read waits for that.
	if _, err := quiet.Get(t.Context(), "quiet"); err != nil {
		t.Fatal(err)
	}

	disk.Shut()
	var writers sync.WaitGroup
	var written, rejected atomic.Int64
	value := strings.Repeat("v", 200<<10)
	for i := range flood {
		writers.Go(func() {
			switch _, err := heavy.Put(t.Context(), fmt.Sprint("flood/", i), value); {
			case err == nil:
				written.Add(1)
			case strings.Contains(err.Error(), "etcdserver: too many requests"):
				rejected.Add(1)
			default:
				t.Error(err)
			}
		})
	}
	testcluster.Wait(t, func() string { return "rejections" }, func() bool { return rejected.Load() >= flood-budget/int64(len(value)) })
	if _, held := gate.Stats(); held > budget {
		t.Errorf("requests hold %d bytes", held)
	}
	if _, err := heavy.KeepAliveOnce(t.Context(), lease.ID); err != nil {
		t.Errorf("keep-alive: %v", err)
	}
	for _, c := range []*clientv3.Client{quiet, heavy} {
		if _, err := c.Get(t.Context(), "quiet"); err != nil {
			t.Errorf("get: %v", err)
		}
	}
	// The puts come last, because a read waits for a write that has its revision.
	for _, c := range []*clientv3.Client{quiet, heavy} {
		writers.Go(func() {
			if _, err := c.Put(t.Context(), "quiet", "v"); err != nil {
				t.Errorf("small put: %v", err)
			}
		})
	}
	testcluster.Wait(t, func() string { return "the small puts to pass the flood" }, func() bool {
		return stats(admission.Write).Admitted == smallWrites+2
	})

	disk.Open()
	writers.Wait()
	got, err := quiet.Get(t.Context(), "flood/", clientv3.WithPrefix())
	if err != nil || got.Count != written.Load() || got.Count == 0 || !bytes.Equal(got.Kvs[0].Value, []byte(value)) {
		t.Errorf("%d puts succeeded, but the list has %d keys: %v", written.Load(), (*pb.RangeResponse)(got).GetCount(), err)
	}
	if _, held := gate.Stats(); held != 0 || stats(admission.Scan).Admitted == 0 || stats(admission.Scan).InFlight != 0 {
		t.Errorf("afterwards %d bytes are held, and the scans are %+v", held, stats(admission.Scan))
	}
}

func TestUploadsThatNeverEndDoNotBlockAConnection(t *testing.T) {
	client := testcluster.Start(t, testcluster.Options{}).Client()
	for range 100 {
		if _, err := client.ActiveConnection().NewStream(t.Context(), &grpc.StreamDesc{ClientStreams: true}, pb.KV_Put_FullMethodName); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := client.Put(t.Context(), "k", "v"); err != nil {
		t.Error(err)
	}
}

// frozenConn stops reading once it has read more than a few small responses.
type frozenConn struct {
	net.Conn
	read int
	thaw <-chan struct{}
}

func (c *frozenConn) Read(b []byte) (int, error) {
	if c.read > 64<<10 {
		<-c.thaw
	}
	n, err := c.Conn.Read(b)
	c.read += n
	return n, err
}

func TestAClientThatStopsReadingLosesItsResponses(t *testing.T) {
	n := testcluster.Start(t, testcluster.Options{
		Configure: func(c *config.Config) { c.MaxResponseBytes = 16 << 20 },
		TuneServer: func(c *proxy.Config) {
			c.RequestTimeout = time.Second
			withoutScratch(c)
		},
	})
	client := n.Client()
	for i := range 12 {
		if _, err := client.Put(t.Context(), fmt.Sprint("k", i), strings.Repeat("v", 1<<20)); err != nil {
			t.Fatal(err)
		}
	}
	frozen, err := grpc.NewClient("passthrough:///frozen", grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) {
			conn, err := n.Dial(ctx)
			return &frozenConn{Conn: conn, thaw: t.Context().Done()}, err
		}))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { frozen.Close() })
	go func() {
		_, _ = pb.NewKVClient(frozen).Range(t.Context(), listInMemory(0), grpc.MaxCallRecvMsgSize(64<<20))
	}()
	testcluster.Wait(t, func() string { return "the frozen client's response" }, func() bool {
		held, _ := n.Inside().Core().Router.Responses().Held()
		return held > 12<<20
	})
	if got, err := client.Get(t.Context(), "k", clientv3.WithPrefix(), clientv3.WithMinModRev(1)); err != nil || len(got.Kvs) != 12 {
		t.Errorf("the other client's list: %v", err)
	}
}

func TestHeavyWritesRestAtTheMemberThatReceivesThem(t *testing.T) {
	t.Parallel()
	// Admission's time stands still, so a rest lasts until the test ends it.
	rested, endRests := context.WithCancel(t.Context())
	defer endRests()
	cluster := testcluster.StartCluster(t, 3, testcluster.Options{
		Configure: func(c *config.Config) { c.BcryptCost = 4 },
		Tune: func(c *node.CoreConfig) {
			c.Requests.Now = func() time.Duration { return 0 }
			c.Requests.After = func(_ time.Duration, f func()) func() {
				stop := context.AfterFunc(rested, f)
				return func() { stop() }
			}
		},
	})
	n := &authNode{Node: cluster.Nodes[(slices.Index(cluster.Nodes, cluster.Leader())+1)%3], t: t}
	must(t)(n.Client().UserAdd(t.Context(), "root", "pw root"))
	must(t)(n.Client().UserGrantRole(t.Context(), "root", "root"))
	must(t)(n.Client().AuthEnable(t.Context()))
	n.root = n.as("root")
	heavy, quiet, value := n.addTenant("a", "/a/"), n.addTenant("b", "/b/"), strings.Repeat("v", 300<<10)
	must(t)(quiet.Put(t.Context(), "k", "v"))
	must(t)(heavy.Put(t.Context(), "first", value))

	second := make(chan error, 1)
	go func() {
		_, err := heavy.Put(t.Context(), "second", value)
		second <- err
	}()
	testcluster.Wait(t, func() string { return "the second heavy write to wait" }, func() bool {
		lanes, _ := n.Inside().Core().Keyspace.Admission.Stats()
		return lanes[admission.BulkWrite].Waiting == 1
	})
	must(t)(quiet.Put(t.Context(), "k", value))
	endRests()
	must(t)(nil, <-second)
}

// The gateway has no host to forward for such a client, which must not make it one of the server's own services.
func TestJSONDeletesOnAUnixSocketPassAdmission(t *testing.T) {
	t.Parallel()
	socket := filepath.Join(testcluster.Dir(t), "s")
	n := testcluster.Start(t, testcluster.Options{Configure: func(c *config.Config) {
		c.ListenClientURLs = append(c.ListenClientURLs, url.URL{Scheme: "unix", Path: socket})
	}})
	web := http.Client{Transport: &http.Transport{DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "unix", socket)
	}}}
	defer web.CloseIdleConnections()
	admitted := func() uint64 {
		lanes, _ := n.Inside().Core().Keyspace.Admission.Stats()
		return lanes[admission.Write].Admitted
	}
	for path, want := range map[string]uint64{"kv/deleterange": 1, "lock/unlock": 0} {
		before := admitted()
		resp, err := web.Post("http://local/v3/"+path, "application/json", strings.NewReader(`{"key":"aw=="}`))
		if err != nil {
			t.Fatal(err)
		}
		_ = resp.Body.Close()
		if got := admitted() - before; resp.StatusCode != http.StatusOK || got != want {
			t.Errorf("%s: status %d and %d admitted writes, want %d", path, resp.StatusCode, got, want)
		}
	}
}
