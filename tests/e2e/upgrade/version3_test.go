package upgrade

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/metadata"

	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/tests/compat"
	"github.com/hawser-kv/hawser/tests/support/ports"
	"github.com/hawser-kv/hawser/tests/support/processes"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// join adds a learner and starts it with the binary.
func (r *rolling) join(binary string) (*processes.Member, uint64) {
	t := r.t
	m, err := r.NewMember()
	check(t, err)
	root := connect(t, "root", rootPassword, r.endpoints[0])
	var added *clientv3.MemberAddResponse
	testcluster.Wait(t, func() string { return fmt.Sprint("adding a member: ", err) }, func() bool {
		added, err = root.MemberAddAsLearner(t.Context(), []string{m.PeerURL()})
		return !errors.Is(err, rpctypes.ErrUnhealthy)
	})
	check(t, err)
	r.install(binary)
	check(t, m.Join(added.Members))
	return m, added.Member.ID
}

// awaitListed waits until `hawser upgrade status` shows the member alive, with these versions.
func (r *rolling) awaitListed(m *processes.Member, supported, stored placementpb.Version) {
	var out string
	testcluster.Wait(r.t, func() string { return m.Name + " in\n" + out }, func() bool {
		out, _ = hawser(r.t, r.endpoints[0], "upgrade", "status")
		for line := range strings.Lines(out) {
			if f := strings.Fields(line); len(f) == 6 && f[1] == m.Name {
				return f[3] == "true" && f[4] == fmt.Sprintf("%d", supported) && f[5] == fmt.Sprintf("%d", stored)
			}
		}
		return false
	})
}

func TestMembersChangeAtVersion2AndOldOnesCannotJoinAt3(t *testing.T) {
	old, current := releasedBinary(t, version2Release.commit), compat.HawserBinary(t)
	ctx := t.Context()
	r := startRolling(t, old, 3)
	for _, m := range r.Members {
		r.replace(m, current)
	}
	joined, id := r.join(current)
	r.awaitListed(joined, placementpb.MaxVersion, 2)
	check(t, joined.Terminate(ctx))
	r.install(old)
	check(t, joined.Start())
	r.awaitListed(joined, 2, 2)
	r.load.progress()
	joined.Kill()
	must(t)(connect(t, "root", rootPassword, r.endpoints[0]).MemberRemove(ctx, id))
	r.expect(0, "The cluster version is 2.", "upgrade", "status")
	r.expect(0, raisedFrom(2), "upgrade", "finish")

	late, _ := r.join(old)
	limited, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	if code, err := late.AwaitExit(limited); err != nil || code == 0 || !strings.Contains(late.Log(4000), "upgrade that node") {
		t.Fatalf("the earlier release joins: exit code %d, %v:\n%s", code, err, late.Log(4000))
	}
	r.install(current)
	check(t, late.Start())
	r.awaitListed(late, placementpb.MaxVersion, placementpb.MaxVersion)
	r.load.progress()
	r.load.verify(r.endpoints)
}

func TestProxiesAndTokensOverTheRaiseToVersion3(t *testing.T) {
	old, current := releasedBinary(t, version2Release.commit), compat.HawserBinary(t)
	ctx, cancel := context.WithTimeout(t.Context(), 3*patience)
	defer cancel()
	r := startRolling(t, old, 3, "--accept-proxies")
	// startProxy returns once the proxy has served a write.
	startProxy := func(binary string) *processes.Member {
		r.install(binary)
		p, err := r.StartProxy(ctx)
		check(t, err)
		must(t)(connect(t, "app", appPassword, p.ClientURL()).Put(ctx, "/app/proxied", ""))
		return p
	}
	oldProxy, currentProxy := startProxy(old), startProxy(current)
	for _, m := range r.Members {
		r.replace(m, current)
	}
	must(t)(connect(t, "app", appPassword, oldProxy.ClientURL()).Put(ctx, "/app/proxied", ""))
	r.expect(7, "standalone proxy", "upgrade", "finish")
	r.awaitListed(r.Members[0], placementpb.MaxVersion, 2)

	login, err := connect(t, "", "", r.endpoints[0]).Authenticate(ctx, "app", appPassword)
	check(t, err)
	check(t, oldProxy.Terminate(ctx))
	var out string
	testcluster.Wait(t, func() string { return out }, func() bool { // until the sequencer has seen the proxy go
		out, _ = hawser(t, r.endpoints[0], "upgrade", "finish")
		return strings.Contains(out, raisedFrom(2))
	})
	r.load.progress()
	withToken := metadata.AppendToOutgoingContext(ctx, rpctypes.TokenFieldNameGRPC, login.Token)
	for _, endpoint := range append([]string{currentProxy.ClientURL()}, r.endpoints...) {
		must(t)(pb.NewKVClient(connect(t, "", "", endpoint).ActiveConnection()).Put(withToken, &pb.PutRequest{Key: []byte("/app/token")}))
	}

	out, code := command(t, old, "proxy", "--join", r.Members[0].PeerURL(), "--listen-client-urls", "http://"+ports.Loopback(t))
	if code <= 0 || !strings.Contains(out, "upgrade the proxy") {
		t.Errorf("a proxy of the earlier release: exit code %d:\n%s", code, out)
	}
	r.load.verify(r.endpoints)
}
