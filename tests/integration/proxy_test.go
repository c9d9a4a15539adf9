package integration

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/tests/support/deadline"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// impatient makes a proxy give up its start, and look for lost members, soon.
var impatient = testcluster.Options{Configure: func(c *config.Config) {
	c.HeartbeatInterval, c.ElectionTimeout = 10*time.Millisecond, 100*time.Millisecond
}}

func proxyHTTP(t *testing.T, p *testcluster.Proxy, path, body string) string {
	t.Helper()
	method := http.MethodGet
	if body != "" {
		method = http.MethodPost
	}
	req, err := http.NewRequestWithContext(t.Context(), method, "http://"+p.ClientAddr()+path, strings.NewReader(body))
	if err != nil {
		t.Fatal(err)
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if err != nil || resp.StatusCode != http.StatusOK {
		t.Fatalf("%s: %s, %s, %v", path, resp.Status, text, err)
	}
	return string(text)
}

func TestStandaloneProxy(t *testing.T) {
	t.Parallel()
	cheap := testcluster.Options{Configure: func(c *config.Config) { c.BcryptCost = 4 }}
	e := startElastic(t, 3, cheap)
	p := testcluster.StartProxy(t, cheap, e.PeerURL(0))
	c, ctx := p.Client(), t.Context()

	t.Run("keys, watches and locks", func(t *testing.T) {
		watch := c.Watch(ctx, "lock", clientv3.WithPrefix(), clientv3.WithRev(1))
		writeEverywhere(t, c, "v")
		session, err := concurrency.NewSession(c)
		if err != nil {
			t.Fatal(err)
		}
		if err := errors.Join(concurrency.NewMutex(session, "lock").Lock(ctx), session.Close()); err != nil {
			t.Fatal(err)
		}
		for events := 0; events < 2; {
			r := deadline.Receive(t, watch)
			if events += len(r.Events); r.Err() != nil {
				t.Fatal(r.Err())
			}
		}
	})

	t.Run("maintenance", func(t *testing.T) {
		if l, err := c.MemberList(ctx); err != nil || len(l.Members) != 3 {
			t.Errorf("members: %v, %v", l, err)
		}
		if s, err := c.Status(ctx, c.Endpoints()[0]); err != nil || s.Leader != idOf(e.Leader()) || s.DbSize == 0 || s.RaftIndex == 0 {
			t.Errorf("status: %v, %v", s, err)
		}
		here, err := c.HashKV(ctx, c.Endpoints()[0], 0)
		if err != nil {
			t.Fatal(err)
		}
		if there, err := e.via.HashKV(ctx, c.Endpoints()[0], here.HashRevision); err != nil || there.Hash != here.Hash {
			t.Errorf("hash %v on the proxy; %v, %v on a member", here, there, err)
		}
		must(t)(c.Compact(ctx, here.HashRevision, clientv3.WithCompactPhysical()))
		if _, err := c.Defragment(ctx, c.Endpoints()[0]); status.Code(err) != codes.FailedPrecondition {
			t.Errorf("defragment: %v", err)
		}
		snapshot, err := c.SnapshotWithVersion(ctx)
		if err != nil {
			t.Fatal(err)
		}
		defer snapshot.Snapshot.Close()
		file, err := io.ReadAll(snapshot.Snapshot)
		if err != nil || len(file) <= sha256.Size {
			t.Fatalf("snapshot of %d bytes: %v", len(file), err)
		}
		db := file[:len(file)-sha256.Size]
		if sum := sha256.Sum256(db); !bytes.HasSuffix(file, sum[:]) || !bytes.Contains(db, []byte(elasticSplits[0])) {
			t.Error("the snapshot has a wrong checksum, or lacks keys")
		}
	})

	// Most of a node's core is nil in a proxy. An empty request reaches each handler.
	t.Run("every admin call", func(t *testing.T) {
		for _, m := range adminpb.Admin_ServiceDesc.Methods {
			err := c.ActiveConnection().Invoke(ctx, "/"+adminpb.Admin_ServiceDesc.ServiceName+"/"+m.MethodName, &emptypb.Empty{}, &emptypb.Empty{})
			if code := status.Code(err); code != codes.OK && code != codes.InvalidArgument && code != codes.NotFound && code != codes.FailedPrecondition {
				t.Errorf("%s: %v", m.MethodName, err)
			}
		}
		backup, err := adminpb.NewAdminClient(c.ActiveConnection()).Backup(ctx, &adminpb.BackupRequest{})
		for err == nil {
			_, err = backup.Recv()
		}
		if err != io.EOF {
			t.Errorf("backup: %v", err)
		}
	})

	t.Run("HTTP", func(t *testing.T) {
		for path, want := range map[string]string{"/health": `"true"`, "/readyz": "ok", "/livez": "ok", "/metrics": "etcd_server_has_leader 1"} {
			if got := proxyHTTP(t, p, path, ""); !strings.Contains(got, want) {
				t.Errorf("%s lacks %s: %s", path, want, got)
			}
		}
		proxyHTTP(t, p, "/v3/kv/put", `{"key":"Z3c=","value":"dg=="}`)
		if r, err := e.via.Get(ctx, "gw"); err != nil || r.Count != 1 {
			t.Errorf("put through the gateway: %v, %v", r, err)
		}
	})

	t.Run("restarts leave nothing in the sequencer", func(t *testing.T) {
		known := func() int { return e.Leader().Inside().Core().Placement.Stats().Known }
		ids := map[uint64]bool{p.Frontend().NodeID: true}
		for range 10 {
			other := testcluster.StartProxy(t, cheap, e.PeerURL(1))
			ids[other.Frontend().NodeID] = true
			must(t)(other.Client().Txn(ctx).Then(clientv3.OpPut("a", "v"), clientv3.OpPut("z", "v")).Commit())
			if err := other.Close(ctx); err != nil {
				t.Fatal(err)
			}
		}
		if len(ids) != 11 {
			t.Errorf("11 starts drew %d ids", len(ids))
		}
		testcluster.Wait(t, func() string { return fmt.Sprintf("4 sessions, not %d", known()) }, func() bool { return known() == 4 })
	})

	t.Run("authentication", func(t *testing.T) {
		must(t)(c.UserAdd(ctx, "root", "pw"))
		must(t)(c.UserGrantRole(ctx, "root", "root"))
		must(t)(c.AuthEnable(ctx))
		fresh := testcluster.StartProxy(t, cheap, e.PeerURL(2)).Client()
		if _, err := fresh.Get(ctx, "a", clientv3.WithSerializable()); !errors.Is(err, rpctypes.ErrUserEmpty) {
			t.Errorf("a read without a token: %v", err)
		}
		login, err := e.via.Authenticate(ctx, "root", "pw")
		if err != nil {
			t.Fatal(err)
		}
		must(t)(fresh.Put((&upgradeCluster{t: t}).withToken(login.Token), "a", "with a member's token"))
	})
}

// The proxy outlives all the members that it began with, and reads without a quorum.
func TestProxyFollowsMembers(t *testing.T) {
	t.Parallel()
	e := startElastic(t, 2, testcluster.Options{})
	p := testcluster.StartProxy(t, testcluster.Options{}, e.PeerURL(0))
	c, ctx := p.Client(), t.Context()
	watch := c.Watch(ctx, "w", clientv3.WithRev(1))
	e.via = c
	a, b := e.grow(), e.grow()
	e.retire(e.Nodes[0])
	e.retire(e.Nodes[1])
	writeEverywhere(t, c, "v")
	must(t)(a.Client().Put(ctx, "w", "v"))
	if r := deadline.Receive(t, watch); len(r.Events) != 1 {
		t.Fatalf("watch: %+v", r)
	}
	// A read on a member shows that it has the write.
	must(t)(c.Put(ctx, "a", "unwatched"))
	must(t)(a.Client().Get(ctx, "a"))
	b.Kill()
	if r, err := c.Get(ctx, "a", clientv3.WithSerializable()); err != nil || r.Count != 1 || string(r.Kvs[0].Value) != "unwatched" {
		t.Errorf("serializable read without a quorum: %v, %v", r, err)
	}
}

// A write that got its revision and then lost its quorum is in the proxy's frontier, and on no replica.
func TestProxyReadsSerializablyBehindALostWrite(t *testing.T) {
	if testing.Short() {
		t.Skip("a long run")
	}
	t.Parallel()
	e := startElastic(t, 3, testcluster.Options{Configure: func(c *config.Config) { c.Replicas = 2 }})
	p := testcluster.StartProxy(t, testcluster.Options{}, e.PeerURL(0))
	c, ctx := p.Client(), t.Context()
	before, err := c.Put(ctx, "a", "first")
	if err != nil {
		t.Fatal(err)
	}
	d := p.Frontend().Router.Directory().Lookup([]byte("a"))
	var leader, follower *testcluster.Node
	for _, n := range e.Nodes {
		switch {
		case !d.HasVoterOn(idOf(n)):
		case leader == nil && (n == e.Leader() || follower != nil):
			leader = n
		default:
			follower = n
		}
	}
	if follower == e.Leader() {
		leader, follower = follower, leader
	}
	e.retry("transfer", errNotYet, func() error {
		_, err := adminpb.NewAdminClient(c.ActiveConnection()).TransferLeader(ctx, &adminpb.TransferLeaderRequest{RangeId: d.RangeId, NodeId: idOf(leader)})
		if err != nil {
			return errNotYet
		}
		return second(c.Put(ctx, "a", "old"))
	})
	if before, err = c.Put(ctx, "a", "old"); err != nil {
		t.Fatal(err)
	}
	follower.Kill()
	lost, cancel := context.WithCancel(ctx)
	defer cancel()
	go c.Put(lost, "a", "lost") //nolint:errcheck // it cannot commit
	testcluster.Wait(t, func() string { return "the lost write's grant" }, func() bool { return p.Frontend().Frontier.Complete(nil, nil) > before.Header.Revision })
	r, err := c.Get(ctx, "a", clientv3.WithSerializable())
	if err != nil || r.Count != 1 || r.Kvs[0].ModRevision != before.Header.Revision {
		t.Errorf("serializable read: %v, %v", r, err)
	}
}

var errNotYet = errors.New("not yet")

func TestProxyExplainsWhyItCannotJoin(t *testing.T) {
	if testing.Short() {
		t.Skip("a long run")
	}
	t.Parallel()
	one, other := startElastic(t, 2, testcluster.Options{}), startElastic(t, 2, testcluster.Options{})
	for want, seeds := range map[string][]string{
		"no member answers":    {one.PeerURL(7)},
		"this is a client URL": {"http://" + one.Nodes[0].Inside().ClientAddr()},
		"two clusters":         {one.PeerURL(0), other.PeerURL(0)},
	} {
		if _, err := testcluster.TryProxy(t, impatient, seeds...); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("joining at %v: %v, want %q", seeds, err, want)
		}
	}

	// One dead seed does not matter. A cluster that is made anew ends the proxy, even if it is
	// back, with the same ids, before the proxy looks for it.
	slow := testcluster.Options{Configure: func(c *config.Config) { c.ElectionTimeout = 4 * time.Second }}
	p := testcluster.StartProxy(t, slow, one.PeerURL(7), one.PeerURL(0))
	one.Each(func(n *testcluster.Node) { n.Kill(); n.Lose() })
	one.Each(func(n *testcluster.Node) { n.Restart() })
	testcluster.Wait(t, func() string { return "the end of the proxy" }, func() bool { return len(p.Err()) > 0 })
	if err := deadline.Receive(t, p.Err()); !strings.Contains(err.Error(), "restart the proxy") {
		t.Errorf("after the cluster was replaced: %v", err)
	}
}
