package follow

import (
	"errors"
	"net/url"
	"os/exec"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"go.etcd.io/etcd/client/pkg/v3/transport"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/codes"

	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/follow"
	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/internal/risk"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/tests/support/certificates"
	"github.com/hawser-kv/hawser/tests/support/etcdtools"
	"github.com/hawser-kv/hawser/tests/support/ports"
	"github.com/hawser-kv/hawser/tests/support/processes"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

func (s serving) rig() rig { return rig(s) }

func TestAnonymousClientsOfASourceThatDemandsCertificatesNeedConsent(t *testing.T) {
	s := newServing(t)
	g := s.secured(sourceBinary(t), "simple", "simple")
	anonymous, admin := s.dial(g.plain), adminpb.NewFollowClient(g.root.ActiveConnection())
	_, err := admin.StartFollowing(s.ctx, &adminpb.StartFollowingRequest{Source: g.settings})
	s.rig().wantRisk(err, risk.AllowAnonymous, "read")
	start := &adminpb.StartFollowingRequest{Source: g.settings, Forward: true}
	_, err = admin.StartFollowing(s.ctx, start)
	s.rig().wantRisk(err, risk.AllowAnonymous, "write to the source")
	s.rig().check(g.root, start).want("error refused --allow-anonymous", "write to the source")

	s.must(admin.StartFollowing(s.ctx, &adminpb.StartFollowingRequest{Source: g.settings, AllowAnonymous: true}))
	s.rig().check(g.root, nil).want("warning no-client-certificates", "can read the data")
	start.AllowAnonymous = true
	s.must(admin.StartFollowing(s.ctx, start))
	s.await("a forwarded put", func() bool { _, err := anonymous.Put(s.ctx, "k", ""); return err == nil })
	s.rig().check(g.root, nil).want("warning no-client-certificates", "write to the source")

	// A rejected write tells the follower at once, which etcd 3.4 could not.
	g.enableAuth()
	s.await("a denied read", func() bool {
		_, _ = anonymous.Put(s.ctx, "k", "")
		_, err := anonymous.Get(s.ctx, "k", clientv3.WithSerializable())
		return errors.Is(err, rpctypes.ErrUserEmpty)
	})
}

// etcd 3.4 would let them compact and grant leases, and any etcd write once authentication is off.
func TestAnonymousCallsAreNotForwardedWithTheFollowersCertificate(t *testing.T) {
	s := newServing(t)
	g := s.guardedBy(sourceBinary(t), "simple", "simple")
	anonymous := s.dial(g.plain)
	calls := g.calls(anonymous, "app/", rootsLease)
	_, calls["compact"] = anonymous.Compact(s.ctx, 2)
	_, calls["grant"] = anonymous.Grant(s.ctx, 60)
	g.wantErrors("anonymous", calls, rpctypes.ErrUserEmpty.Error())

	s.must(g.rootAtSource().AuthDisable(s.ctx))
	if _, err := anonymous.Put(s.ctx, "k", ""); err == nil {
		t.Error("a put passed after the source had turned authentication off")
	}
}

func TestAuthenticationStaysOnIfOnlyCertificatesProtectTheSource(t *testing.T) {
	s := newServing(t)
	g := s.guarded("simple", "simple")
	admin := adminpb.NewFollowClient(g.root.ActiveConnection())
	s.must(g.rootAtSource().AuthDisable(s.ctx))
	s.await("an error of the follower", func() bool {
		if got, err := s.dial(g.plain).Get(s.ctx, "root/leased", clientv3.WithSerializable()); err == nil {
			t.Fatalf("an anonymous client has read %v", got.Kvs)
		}
		st, _ := admin.GetFollowStatus(s.ctx, &adminpb.GetFollowStatusRequest{})
		return strings.Contains(st.GetError(), "--allow-anonymous")
	})
	s.must(admin.StartFollowing(s.ctx, &adminpb.StartFollowingRequest{Source: g.settings, AllowAnonymous: true}))
	anonymous := s.dial(g.plain)
	s.await("an anonymous read", func() bool { return errorOf(anonymous.Get(s.ctx, "root/leased", clientv3.WithSerializable())) == nil })
}

func TestACopyOfATenantWithoutAuthenticationNeedsConsent(t *testing.T) {
	r := newRig(t)
	d, own := r.departing(1), r.hawser(1, nil)
	r.wantRisk(own.start(d.source()), risk.AllowAnonymous, "authentication off")
	r.wantWritable(own.Client, true)
}

func TestForwardingNeedsNoConsentIfNothingIsExposed(t *testing.T) {
	s := newServing(t)
	ca := certificates.NewAuthority(s)
	server, client := ca.Issue(s, "server", nil), ca.Issue(s, "client", nil)
	source := func(flags ...string) *adminpb.FollowSource {
		e := s.rig().etcd(processes.Options{ClientTLS: ca.Client(s, client), Flags: append(flags, "--cert-file", server.Cert, "--key-file", server.Key)})
		settings := e.settings()
		settings.CaPem, settings.CertPem, settings.KeyPem = s.read(ca.File), s.read(client.Cert), s.read(client.Key)
		return settings
	}
	// The source asks for no certificate.
	plain := s.rig().hawser(1, nil)
	s.forward(source(), plain.Client)
	s.must(plain.Put(s.ctx, "k", ""))

	// The follower demands one too. Its socket is for the test's own client.
	secure := ports.Loopback(s)
	testcluster.StartCluster(s, 1, testcluster.Options{Configure: func(c *config.Config) {
		c.ListenClientURLs = []url.URL{{Scheme: "unix", Path: t.TempDir() + "/s"}, {Scheme: "https", Host: secure}}
		c.AdvertiseClientURLs = c.ListenClientURLs[1:]
		c.ClientTLS = transport.TLSInfo{CertFile: server.Cert, KeyFile: server.Key, TrustedCAFile: ca.File}
	}})
	c := s.dialWith(clientv3.Config{Endpoints: []string{"https://" + secure}, TLS: ca.Client(s, client)})
	s.forward(source("--trusted-ca-file", ca.File, "--client-cert-auth"), c)
	s.must(c.Put(s.ctx, "k", ""))
}

// The manual and the warnings rest on this. Only root may list the roles.
func TestWhetherTheFenceSuspendsEtcdsChecks(t *testing.T) {
	r := newRig(t)
	e := r.etcd(processes.Options{Flags: []string{"--bcrypt-cost", "4"}})
	member := e.cluster.Members[0]
	st, err := e.Status(r.ctx, member.ClientURL())
	r.must(st, err)
	for _, name := range []string{"root", "app"} {
		r.must(e.UserAdd(r.ctx, name, "secret"))
	}
	r.must(e.RoleAdd(r.ctx, "root"))
	r.must(e.UserGrantRole(r.ctx, "root", "root"))
	r.must(e.AuthEnable(r.ctx))
	as := func(user string) *clientv3.Client {
		return serving(r).dialWith(clientv3.Config{Endpoints: []string{member.ClientURL()}, Username: user, Password: "secret"})
	}
	r.must(pb.NewMaintenanceClient(as("root").ActiveConnection()).Alarm(r.ctx, &pb.AlarmRequest{Action: pb.AlarmRequest_ACTIVATE, Alarm: pb.AlarmType_CORRUPT, MemberID: 7}))
	if _, err := as("app").RoleList(r.ctx); (err == nil) != follow.FenceSuspendsAuth(st.Version) {
		t.Errorf("etcd %s, behind the fence: %v", st.Version, err)
	}

	r.must(nil, member.Terminate(r.ctx))
	r.must(nil, member.Start())
	if _, err := as("app").RoleList(r.ctx); !errors.Is(err, rpctypes.ErrPermissionDenied) {
		t.Errorf("after a restart: %v", err)
	}
	r.wantWritable(as("root"), false)
}

// grpcProxy starts etcd's own in front of a member, and returns its address.
func (r rig) grpcProxy(e realEtcd) string {
	return etcdtools.StartServer(r, func(address string) *exec.Cmd {
		return exec.Command(sourceBinary(r), "grpc-proxy", "start", "--listen-addr", address, "--advertise-client-url", address,
			"--endpoints", strings.TrimPrefix(e.cluster.Members[0].ClientURL(), "http://"), "--data-dir", r.TempDir())
	}).Endpoint
}

func TestEtcdsGRPCProxyIsRefusedAsASource(t *testing.T) {
	r, h := newRig(t), new(hooks)
	e, s := r.etcd(processes.Options{}), r.hawser(1, h)
	proxy := sourceAt(r.grpcProxy(e))
	r.wantError(s.start(proxy), codes.FailedPrecondition, "gRPC proxy")
	r.check(s.Client, &adminpb.StartFollowingRequest{Source: proxy}).want("error refused", "gRPC proxy")

	both := &adminpb.FollowSource{Endpoints: append(proxy.Endpoints, e.settings().Endpoints...)}
	s.follow(both)
	r.check(s.Client, nil).want("warning grpc-proxy", proxy.Endpoints[0])

	// An earlier release has accepted the proxy. Such a follower goes on, and copies compactions.
	s.stop()
	h.at(beforeIdentify, func(*background.Task) error { h.elsewhere.Store(proxy); return nil })
	s.follow(both)
	last := r.write(e.Client, 1, 10)
	r.awaitCopy(e.Client, s.Client)
	r.must(e.Compact(r.ctx, last-5))
	r.await("the compaction", func() bool {
		_, err := s.Get(r.ctx, "k", clientv3.WithSerializable(), clientv3.WithRev(last-6))
		return errors.Is(err, rpctypes.ErrCompacted)
	})
	if p := s.outcome(s.beginPromotion()); !strings.Contains(p.Error, "gRPC proxy") || p.HeldUnixMs != 0 {
		t.Errorf("the promotion through the proxy: %v", p)
	}
	h.elsewhere.Store(nil)
	s.follow(both)
	s.promote()
}
