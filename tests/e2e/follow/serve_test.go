package follow

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/followwire"
	"github.com/hawser-kv/hawser/proxy/standby"
	"github.com/hawser-kv/hawser/tests/support/etcdtools"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// serving has what the tests of a follower's clients share.
type serving struct {
	*testing.T
	ctx context.Context
}

func newServing(t *testing.T) serving {
	t.Parallel()
	etcdtools.Server.Path(t) // A first build can take longer than the test may.
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	t.Cleanup(cancel)
	return serving{t, ctx}
}

func (s serving) must(_ any, err error) {
	s.Helper()
	if err != nil {
		s.Fatal(err)
	}
}

func (s serving) await(what string, done func() bool) {
	s.Helper()
	testcluster.Wait(s, func() string { return what }, done)
}

func (s serving) dial(endpoints ...string) *clientv3.Client {
	return s.dialWith(clientv3.Config{Endpoints: endpoints})
}

func (s serving) dialWith(cfg clientv3.Config) *clientv3.Client {
	s.Helper()
	cfg.Logger, cfg.Context = zap.NewNop(), s.ctx
	c, err := clientv3.New(cfg)
	s.must(c, err)
	s.Cleanup(func() { _ = c.Close() })
	return c
}

// forward starts following with --forward, and waits until the load is done.
func (s serving) forward(source *adminpb.FollowSource, root *clientv3.Client) {
	s.Helper()
	admin := adminpb.NewFollowClient(root.ActiveConnection())
	s.must(admin.StartFollowing(s.ctx, &adminpb.StartFollowingRequest{Source: source, Forward: true, AllowExposedKeys: true}))
	s.await("the end of the load", func() bool {
		st, _ := admin.GetFollowStatus(s.ctx, &adminpb.GetFollowStatusRequest{})
		return st.GetPhase() == adminpb.FollowPhase_FOLLOW_PHASE_FOLLOWING
	})
}

func (s serving) promote(root *clientv3.Client, force bool) {
	s.Helper()
	admin := adminpb.NewFollowClient(root.ActiveConnection())
	s.must(admin.Promote(s.ctx, &adminpb.PromoteRequest{Force: force, AllowDirectClients: true, AllowAuthBypass: true}))
	s.await("the end of the promotion", func() bool {
		st, _ := admin.GetFollowStatus(s.ctx, &adminpb.GetFollowStatusRequest{})
		if st.GetPromotion().GetStep() == adminpb.FollowPromotion_STEP_FAILED {
			s.Fatal(st.Promotion.Error)
		}
		return st.GetPhase() == adminpb.FollowPhase_FOLLOW_PHASE_NONE && st.GetPromotion() != nil
	})
}

func (s serving) http(method, address, path, token, body string) (code int, text string) {
	s.Helper()
	request, err := http.NewRequestWithContext(s.ctx, method, "http://"+address+path, strings.NewReader(body))
	s.must(request, err)
	if token != "" {
		request.Header.Set("Authorization", token)
	}
	response, err := http.DefaultClient.Do(request)
	s.must(response, err)
	defer response.Body.Close()
	read, err := io.ReadAll(response.Body)
	s.must(read, err)
	return response.StatusCode, string(read)
}

// awaitProbes waits until the readiness probes of a server say ready. It must be alive meanwhile.
func (s serving) awaitProbes(address string, ready bool) {
	s.Helper()
	for _, path := range []string{"/readyz", "/health"} {
		s.await(fmt.Sprint(path, " passes: ", ready), func() bool {
			if code, text := s.http(http.MethodGet, address, "/livez", "", ""); code != http.StatusOK {
				s.Fatalf("/livez: %d %s", code, text)
			}
			code, _ := s.http(http.MethodGet, address, path, "", "")
			return (code == http.StatusOK) == ready
		})
	}
}

// watch returns once the watcher exists.
func (s serving) watch(c *clientv3.Client, prefix string) clientv3.WatchChan {
	s.Helper()
	w := c.Watch(s.ctx, prefix, clientv3.WithPrefix(), clientv3.WithCreatedNotify())
	if created := <-w; !created.Created {
		s.Fatalf("watch: %v", created.Err())
	}
	return w
}

func sourceAt(address string) *adminpb.FollowSource {
	return &adminpb.FollowSource{Endpoints: []string{address}}
}

func TestClientsOutlastAPromotion(t *testing.T) {
	s := newServing(t)
	etcd, cluster := etcdtools.StartEtcd(t), testcluster.StartCluster(t, 3, testcluster.Options{Splits: []string{"count/2"}})
	addresses := []string{testcluster.StartProxy(t, testcluster.Options{}, cluster.PeerURL(0)).ClientAddr()}
	for _, n := range cluster.Nodes {
		addresses = append(addresses, n.Inside().ClientAddr())
	}
	source, first := s.dial(etcd.Endpoint), s.dial(addresses[1])
	s.forward(sourceAt(etcd.Endpoint), first)

	var clients []*clientv3.Client
	for _, address := range addresses {
		c := s.dial(address)
		put, err := source.Put(s.ctx, "direct", address)
		s.must(put, err)
		if got, err := c.Get(s.ctx, "direct"); err != nil || got.Kvs[0].ModRevision != put.Header.Revision {
			t.Fatalf("a linearizable read at %s after revision %d: %v, %v", address, put.Header.Revision, got, err)
		}
		s.awaitProbes(address, true)
		clients = append(clients, c)
	}
	session, err := concurrency.NewSession(clients[0], concurrency.WithContext(s.ctx))
	s.must(session, err)
	s.must(nil, concurrency.NewMutex(session, "lock").Lock(s.ctx))
	renewals, err := pb.NewLeaseClient(clients[2].ActiveConnection()).LeaseKeepAlive(s.ctx)
	s.must(renewals, err)
	renew := func() {
		t.Helper()
		s.must(nil, renewals.Send(&pb.LeaseKeepAliveRequest{ID: int64(session.Lease())}))
		if resp, err := renewals.Recv(); resp.GetTTL() != 60 {
			t.Fatalf("renewal: %v, %v", resp, err)
		}
	}
	events := s.watch(clients[0], "count/")

	var (
		writers sync.WaitGroup
		stop    atomic.Bool
		writes  atomic.Int64
		written = make([][]int64, len(clients))
	)
	defer func() { stop.Store(true); writers.Wait() }()
	for i, c := range clients {
		writers.Go(func() {
			key, next := fmt.Sprint("count/", i), clients[(i+1)%len(clients)]
			for version := int64(1); !stop.Load(); version++ {
				put, err := c.Put(s.ctx, key, "")
				if err != nil {
					t.Errorf("put %s: %v", key, err)
					return
				}
				if got, err := next.Get(s.ctx, key); err != nil || len(got.Kvs) == 0 || got.Kvs[0].Version != version {
					t.Errorf("%s after %d puts: %v, %v", key, version, got, err)
					return
				}
				written[i] = append(written[i], put.Header.Revision)
				writes.Add(1)
			}
		})
	}
	more := func() {
		want := writes.Load() + 40
		s.await("more writes", func() bool { return t.Failed() || writes.Load() >= want })
		renew()
	}
	more()
	s.promote(first, false)
	etcd.Stop()
	more()
	stop.Store(true)
	if writers.Wait(); t.Failed() {
		return
	}

	want := slices.Sorted(slices.Values(slices.Concat(written...)))
	var got []int64
	for len(got) < len(want) {
		resp, open := <-events
		if !open {
			t.Fatalf("the watch ended after %d of %d events", len(got), len(want))
		}
		for _, e := range resp.Events {
			got = append(got, e.Kv.ModRevision)
		}
	}
	if !slices.Equal(got, want) {
		t.Errorf("the watch saw %v\nof the writes %v", got, want)
	}
	if lease, err := first.TimeToLive(s.ctx, session.Lease(), clientv3.WithAttachedKeys()); err != nil || len(lease.Keys) != 1 {
		t.Errorf("the lease of the lock: %v, %v", lease, err)
	}
}

// lossyLink relays connections to a source.
type lossyLink struct {
	address string
	// deaf discards what the source sends.
	deaf atomic.Bool

	mu    sync.Mutex
	down  bool
	conns []net.Conn
}

func (s serving) link(source string) *lossyLink {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	s.must(listener, err)
	l := &lossyLink{address: listener.Addr().String()}
	s.Cleanup(func() { _ = listener.Close(); l.setDown(true) })
	go func() {
		for {
			near, err := listener.Accept()
			if err != nil {
				return
			}
			l.relay(near, source)
		}
	}()
	return l
}

func (l *lossyLink) relay(near net.Conn, source string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.down {
		_ = near.Close()
		return
	}
	far, err := net.Dial("tcp", source)
	if err != nil {
		_ = near.Close()
		return
	}
	l.conns = append(l.conns, near, far)
	go func() { _, _ = io.Copy(far, near); _ = far.Close() }()
	go func() {
		defer near.Close()
		for buf := make([]byte, 32<<10); ; {
			n, err := far.Read(buf)
			if err != nil {
				return
			}
			if !l.deaf.Load() {
				_, _ = near.Write(buf[:n]) // the other direction sees a failure too
			}
		}
	}()
}

// setDown breaks all connections.
func (l *lossyLink) setDown(down bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, c := range l.conns {
		_ = c.Close()
	}
	l.conns, l.down = nil, down
	l.deaf.Store(false)
}

// linked starts etcd, and a follower that forwards to it over a link.
func (s serving) linked() (source, follower *clientv3.Client, l *lossyLink) {
	etcd := etcdtools.StartEtcd(s)
	l = s.link(etcd.Endpoint)
	source, follower = s.dial(etcd.Endpoint), s.dial(testcluster.Start(s, testcluster.Options{}).Inside().ClientAddr())
	s.forward(sourceAt(l.address), follower)
	s.must(follower.Put(s.ctx, "k/first", ""))
	return source, follower, l
}

func TestAWriteWithALostResponseIsNotRepeated(t *testing.T) {
	s := newServing(t)
	source, follower, link := s.linked()
	applied := s.watch(source, "k/once")
	link.deaf.Store(true)
	done := make(chan error, 1)
	go func() {
		_, err := follower.Put(s.ctx, "k/once", "")
		done <- err
	}()
	<-applied
	link.setDown(false)
	if err := <-done; err == nil {
		t.Error("the put succeeded without a response")
	}
	s.awaitProbes(follower.Endpoints()[0], true)
	s.promote(follower, false)
	if got, err := follower.Get(s.ctx, "k/once"); err != nil || len(got.Kvs) == 0 || got.Kvs[0].Version != 1 {
		t.Errorf("got %v, %v", got, err)
	}
}

func (s serving) wantCompacted(events clientv3.WatchChan) {
	s.Helper()
	if resp := <-events; !errors.Is(resp.Err(), rpctypes.ErrCompacted) {
		s.Errorf("the watcher got %v, %v; want to be told of the compaction", resp.Events, resp.Err())
	}
}

func TestAWatcherLearnsOfAReload(t *testing.T) {
	s := newServing(t)
	source, follower, link := s.linked()
	events := s.watch(follower, "k/")
	link.setDown(true)
	s.awaitProbes(follower.Endpoints()[0], false)
	s.must(follower.Get(s.ctx, "k/first", clientv3.WithSerializable()))
	for range 3 {
		s.must(source.Put(s.ctx, "k/missed", ""))
	}
	last, err := source.Put(s.ctx, "k/last", "")
	s.must(last, err)
	s.must(source.Compact(s.ctx, last.Header.Revision, clientv3.WithCompactPhysical()))
	link.setDown(false)
	s.wantCompacted(events)
	s.awaitProbes(follower.Endpoints()[0], true)
}

func TestAWatcherLearnsOfABump(t *testing.T) {
	s := newServing(t)
	source, follower, link := s.linked()
	events := s.watch(follower, "k/")
	link.setDown(true)
	s.must(source.Put(s.ctx, "k/lost", ""))
	s.must(adminpb.NewFollowClient(follower.ActiveConnection()).StopFollowing(s.ctx, &adminpb.StopFollowingRequest{}))
	s.awaitProbes(follower.Endpoints()[0], false)
	if _, err := follower.Put(s.ctx, "k/refused", ""); !errors.Is(err, standby.ErrStopped) {
		t.Errorf("a put on a stopped follower: %v", err)
	}
	s.promote(follower, true)
	s.must(follower.Put(s.ctx, "k/new", ""))
	s.wantCompacted(events)
	s.awaitProbes(follower.Endpoints()[0], true)
}

func TestWatchersLeaveAFencedCluster(t *testing.T) {
	s := newServing(t)
	from, to := testcluster.Start(t, testcluster.Options{}).Inside().ClientAddr(), testcluster.Start(t, testcluster.Options{}).Inside().ClientAddr()
	old, promoted, mover := s.dial(from), s.dial(to), s.dial(from)
	s.forward(sourceAt(from), promoted)
	events := s.watch(mover, "k/")
	mover.SetEndpoints(from, to)
	next := func(key string) {
		t.Helper()
		s.must(promoted.Put(s.ctx, key, ""))
		if resp := <-events; len(resp.Events) != 1 || string(resp.Events[0].Kv.Key) != key {
			t.Fatalf("the watcher got %v, %v; want %s", resp.Events, resp.Err(), key)
		}
	}
	next("k/forwarded")
	s.promote(promoted, false)
	next("k/promoted")

	s.awaitProbes(from, false)
	s.must(old.Get(s.ctx, "k/forwarded", clientv3.WithSerializable()))
	stream, err := pb.NewWatchClient(old.ActiveConnection()).Watch(s.ctx)
	s.must(stream, err)
	_, watch := stream.Recv()
	_, put := old.Put(s.ctx, "k/late", "")
	if !errors.Is(watch, followwire.ErrFenced) || !errors.Is(put, followwire.ErrFenced) {
		t.Errorf("a new watch: %v; a put: %v", watch, put)
	}
}
