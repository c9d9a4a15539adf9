package follow

import (
	"encoding/base64"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"go.etcd.io/etcd/client/pkg/v3/transport"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"

	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/electionpb"
	"github.com/hawser-kv/hawser/proto/lockpb"
	"github.com/hawser-kv/hawser/tests/support/certificates"
	"github.com/hawser-kv/hawser/tests/support/etcdtools"
	"github.com/hawser-kv/hawser/tests/support/ports"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// guarded is an etcd and its forwarding follower. The user "app" may use the prefix "app/". The
// follower has root's certificate, so a call that it made as itself would be allowed.
type guarded struct {
	serving
	ca *certificates.Authority
	// source and plain are the addresses of etcd and of the follower without TLS.
	source, plain, secure, auditLog string
	root                            *clientv3.Client
	settings                        *adminpb.FollowSource
}

func (s serving) guarded(sourceTokens, followerTokens string) *guarded {
	return s.guardedBy(etcdtools.Server.Path(s), sourceTokens, followerTokens)
}

func (s serving) guardedBy(binary, sourceTokens, followerTokens string) *guarded {
	g := s.secured(binary, sourceTokens, followerTokens)
	g.enableAuth()
	s.forward(g.settings, g.root)
	return g
}

// secured starts both clusters, with authentication off. The follower does not follow yet.
func (s serving) secured(binary, sourceTokens, followerTokens string) *guarded {
	g := &guarded{serving: s, ca: certificates.NewAuthority(s), secure: ports.Loopback(s), auditLog: filepath.Join(s.TempDir(), "audit")}
	server, root, secureSource := g.ca.Issue(s, "server", nil), g.ca.Issue(s, "root", nil), ports.Loopback(s)
	g.source = etcdtools.StartServer(s, func(plain string) *exec.Cmd {
		clients, peer := "http://"+plain+",https://"+secureSource, "http://"+ports.Loopback(s)
		return exec.Command(binary, "--data-dir", s.TempDir(), "--unsafe-no-fsync", "--log-level", "error",
			"--listen-client-urls", clients, "--advertise-client-urls", clients,
			"--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer, "--initial-cluster", "default="+peer,
			"--cert-file", server.Cert, "--key-file", server.Key, "--trusted-ca-file", g.ca.File, "--client-cert-auth",
			"--auth-token", sourceTokens, "--bcrypt-cost", "4")
	}).Endpoint
	g.plain = testcluster.StartCluster(s, 1, testcluster.Options{Configure: func(c *config.Config) {
		c.ListenClientURLs = append(c.ListenClientURLs, url.URL{Scheme: "https", Host: g.secure})
		c.ClientTLS = transport.TLSInfo{CertFile: server.Cert, KeyFile: server.Key, TrustedCAFile: g.ca.File, ClientCertAuth: true}
		c.AuthToken, c.Audit.Path = followerTokens, g.auditLog
	}}).Nodes[0].Inside().ClientAddr()
	g.root = g.byCertificate("root")
	g.settings = &adminpb.FollowSource{Endpoints: []string{secureSource}, CaPem: s.read(g.ca.File), CertPem: s.read(root.Cert), KeyPem: s.read(root.Key)}
	return g
}

// enableAuth adds the users at the source.
func (g *guarded) enableAuth() {
	c := g.dial(g.source)
	for _, name := range []string{"root", "app"} {
		g.must(c.UserAdd(g.ctx, name, "secret"))
		g.must(c.RoleAdd(g.ctx, name))
		g.must(c.UserGrantRole(g.ctx, name, name))
	}
	g.must(c.RoleGrantPermission(g.ctx, "app", "app/", "app0", clientv3.PermissionType(clientv3.PermReadWrite)))
	g.must(pb.NewLeaseClient(c.ActiveConnection()).LeaseGrant(g.ctx, &pb.LeaseGrantRequest{ID: rootsLease, TTL: 600}))
	g.must(c.Put(g.ctx, "root/leased", "", clientv3.WithLease(rootsLease)))
	g.must(c.AuthEnable(g.ctx))
}

// rootAtSource is known there by its certificate.
func (g *guarded) rootAtSource() *clientv3.Client {
	return g.dialWith(clientv3.Config{Endpoints: []string{"https://" + g.settings.Endpoints[0]}, TLS: g.ca.Client(g, g.ca.Issue(g, "root", nil))})
}

const rootsLease = 7

func (s serving) read(file string) []byte {
	data, err := os.ReadFile(file)
	s.must(data, err)
	return data
}

func (s serving) jwt(secret string) string {
	key := filepath.Join(s.TempDir(), "key")
	s.must(nil, os.WriteFile(key, []byte(secret), 0o600))
	return "jwt,sign-method=HS256,priv-key=" + key
}

func (g *guarded) byCertificate(name string) *clientv3.Client {
	return g.dialWith(clientv3.Config{Endpoints: []string{"https://" + g.secure}, TLS: g.ca.Client(g, g.ca.Issue(g, name, nil))})
}

func (g *guarded) token(address string) string {
	resp, err := g.dial(address).Authenticate(g.ctx, "app", "secret")
	g.must(resp, err)
	return resp.Token
}

// calls makes each kind of forwarded call on keys under prefix and on a lease.
func (g *guarded) calls(c *clientv3.Client, prefix string, lease clientv3.LeaseID) map[string]error {
	errOf := func(_ any, err error) error { return err }
	conn, ctx := c.ActiveConnection(), g.ctx
	renewals, err := pb.NewLeaseClient(conn).LeaseKeepAlive(ctx)
	g.must(renewals, err)
	_ = renewals.Send(&pb.LeaseKeepAliveRequest{ID: int64(lease)}) // Recv has the error
	return map[string]error{
		"put":          errOf(c.Put(ctx, prefix+"k", "")),
		"put on lease": errOf(c.Put(ctx, "app/leased", "", clientv3.WithLease(lease))),
		"txn":          errOf(c.Txn(ctx).Then(clientv3.OpPut("app/k", ""), clientv3.OpGet(prefix+"k")).Commit()),
		"delete":       errOf(c.Delete(ctx, prefix+"k")),
		"lock":         errOf(lockpb.NewLockClient(conn).Lock(ctx, &lockpb.LockRequest{Name: []byte(prefix + "lock"), Lease: int64(lease)})),
		"unlock":       errOf(lockpb.NewLockClient(conn).Unlock(ctx, &lockpb.UnlockRequest{Key: []byte(prefix + "lock/0")})),
		"campaign":     errOf(electionpb.NewElectionClient(conn).Campaign(ctx, &electionpb.CampaignRequest{Name: []byte(prefix + "election"), Lease: int64(lease)})),
		"lease keys":   errOf(c.TimeToLive(ctx, lease, clientv3.WithAttachedKeys())),
		"renew":        errOf(renewals.Recv()),
		"revoke":       errOf(c.Revoke(ctx, lease)),
	}
}

func (g *guarded) wantErrors(who string, calls map[string]error, text string) {
	g.Helper()
	for call, err := range calls {
		if err == nil || !strings.Contains(err.Error(), text) {
			g.Errorf("%s, %s: got %v, want %q", who, call, err, text)
		}
	}
}

// wantApp checks that a client may do exactly what the user "app" may.
func (g *guarded) wantApp(who string, c *clientv3.Client) {
	g.Helper()
	lease, err := c.Grant(g.ctx, 600)
	g.must(lease, err)
	for call, err := range g.calls(c, "app/", lease.ID) {
		if err != nil {
			g.Errorf("%s, %s: %v", who, call, err)
		}
	}
	others := g.calls(c, "root/", rootsLease)
	_, others["compact"] = c.Compact(g.ctx, 2)
	g.wantErrors(who, others, rpctypes.ErrPermissionDenied.Error())
}

func TestForwardedCallsHaveTheCallersPermissions(t *testing.T) {
	g := newServing(t).guarded("simple", "simple")
	app := g.dialWith(clientv3.Config{Endpoints: []string{g.plain}, Username: "app", Password: "secret"})
	g.wantApp("password", app)
	g.wantErrors("anonymous", g.calls(g.dial(g.plain), "app/", rootsLease), rpctypes.ErrUserEmpty.Error())
	g.wantErrors("certificate", g.calls(g.byCertificate("app"), "app/", rootsLease), "the same JWT keys")

	// etcd's client would repeat a call with an invalid token for seconds.
	conn, err := grpc.NewClient("passthrough:///"+g.plain, grpc.WithTransportCredentials(insecure.NewCredentials()))
	g.must(conn, err)
	defer conn.Close()
	joined, kv := g.token(g.plain), pb.NewKVClient(conn)
	for who, token := range map[string]string{"the source's": g.token(g.source), "the follower's": strings.Split(joined, "~")[0]} {
		_, err := kv.Put(metadata.AppendToOutgoingContext(g.ctx, "token", token), &pb.PutRequest{Key: []byte("root/k")})
		if !errors.Is(err, rpctypes.ErrGRPCInvalidAuthToken) {
			t.Errorf("%s token alone: %v", who, err)
		}
	}
	for _, c := range []struct {
		token, key string
		want       int
	}{{joined, "app/json", http.StatusOK}, {joined, "root/json", http.StatusForbidden}, {"", "app/json", http.StatusBadRequest}} {
		body := fmt.Sprintf(`{"key": %q}`, base64.StdEncoding.EncodeToString([]byte(c.key)))
		if code, text := g.http(http.MethodPost, g.plain, "/v3/kv/put", c.token, body); code != c.want {
			t.Errorf("gateway, %s: %d %s, want %d", c.key, code, text, c.want)
		}
	}
	if _, err := g.root.RoleAdd(g.ctx, "late"); err == nil || !strings.Contains(err.Error(), "at its source") {
		t.Errorf("a new role: %v", err)
	}
	g.await("the audit record of a forwarded put", func() bool {
		for line := range strings.Lines(string(g.read(g.auditLog))) {
			if strings.Contains(line, `"app/json"`) && strings.Contains(line, `"user":"app"`) {
				return true
			}
		}
		return false
	})

	g.promote(g.root, false)
	g.must(kv.Put(metadata.AppendToOutgoingContext(g.ctx, "token", joined), &pb.PutRequest{Key: []byte("app/k")}))
	g.wantApp("password, after the promotion", app)
}

func TestCertificateUsersAreForwardedWithASharedKey(t *testing.T) {
	s := newServing(t)
	g := s.guarded(s.jwt("shared"), s.jwt("shared"))
	g.wantApp("certificate", g.byCertificate("app"))
	g.wantErrors("no such user", g.calls(g.byCertificate("stranger"), "app/", rootsLease), rpctypes.ErrPermissionDenied.Error())
	g.wantApp("the source's token", g.dialWith(clientv3.Config{Endpoints: []string{g.plain}, Token: g.token(g.source)}))
}

func TestCertificateUsersAreRejectedWithAnotherKey(t *testing.T) {
	s := newServing(t)
	g := s.guarded(s.jwt("one"), s.jwt("another"))
	g.wantErrors("certificate", g.calls(g.byCertificate("app"), "app/", rootsLease), "the same JWT keys")
}

// etcd 3.4 is otherwise asked for its users once a minute.
func TestCertificateUsersKeepWritingWhenRolesChange(t *testing.T) {
	s := newServing(t)
	g := s.guardedBy(sourceBinary(t), s.jwt("shared"), s.jwt("shared"))
	app, root := g.byCertificate("app"), g.rootAtSource()
	for i := range 3 {
		s.must(root.RoleAdd(s.ctx, fmt.Sprint("unrelated", i)))
		s.must(app.Put(s.ctx, "app/k", ""))
	}
}
