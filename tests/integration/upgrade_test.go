package integration

import (
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"
	"golang.org/x/crypto/bcrypt"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/cmd/node"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proxy/auth"
	"github.com/hawser-kv/hawser/tests/support/deadline"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// upgradeCluster begins at cluster version 1, with authentication on.
type upgradeCluster struct {
	*testcluster.Cluster
	t *testing.T
	// release is the version that nodes support when they start.
	release atomic.Uint32
	logs    *observer.ObservedLogs
	// hash is that of the password of the user u.
	hash []byte
}

func startAtVersion1(t *testing.T, nodes int) *upgradeCluster {
	c := &upgradeCluster{t: t}
	c.release.Store(1)
	sink, logs := observer.New(zap.InfoLevel)
	c.logs = logs
	c.Cluster = testcluster.StartCluster(t, nodes, testcluster.Options{
		Configure: func(cfg *config.Config) { cfg.BcryptCost = 4 },
		Tune: func(cfg *node.CoreConfig) {
			cfg.MaxVersion, cfg.Logger = placementpb.Version(c.release.Load()), zap.New(sink)
		},
	})
	c.addUsers()
	return c
}

// addUsers adds root and u, and enables authentication.
func (c *upgradeCluster) addUsers() {
	t := c.t
	var err error
	if c.hash, err = bcrypt.GenerateFromPassword([]byte("pw u"), 4); err != nil {
		t.Fatal(err)
	}
	ctx, client := t.Context(), c.Nodes[0].Client()
	must(t)(client.UserAdd(ctx, "root", "pw root"))
	must(t)(client.UserGrantRole(ctx, "root", "root"))
	must(t)(client.UserAdd(ctx, "u", "temporary"))
	must(t)(pb.NewAuthClient(client.ActiveConnection()).UserChangePassword(ctx,
		&pb.AuthUserChangePasswordRequest{Name: "u", HashedPassword: base64.StdEncoding.EncodeToString(c.hash)}))
	must(t)(client.AuthEnable(ctx))
}

func (c *upgradeCluster) restart(i int, release uint32) {
	c.Nodes[i].Close()
	c.release.Store(release)
	c.Nodes[i].Restart()
}

func (c *upgradeCluster) login(i int, user string) string {
	c.t.Helper()
	resp, err := c.Nodes[i].Client().Authenticate(c.t.Context(), user, "pw "+user)
	if err != nil {
		c.t.Fatal(err)
	}
	return resp.Token
}

func (c *upgradeCluster) withToken(token string) context.Context {
	return metadata.AppendToOutgoingContext(c.t.Context(), rpctypes.TokenFieldNameGRPC, token)
}

// accepts reports whether node i takes the token.
func (c *upgradeCluster) accepts(i int, token string) bool {
	c.t.Helper()
	_, err := pb.NewMaintenanceClient(c.Nodes[i].Client().ActiveConnection()).Status(c.withToken(token), &pb.StatusRequest{})
	if err != nil && !errors.Is(err, rpctypes.ErrGRPCInvalidAuthToken) {
		c.t.Fatal(err)
	}
	return err == nil
}

// tokenOfHash returns a token for u from an issuer that has the hash and no secret.
func (c *upgradeCluster) tokenOfHash() string {
	tokens, err := auth.NewTokens("simple", time.Minute, zap.NewNop())
	if err != nil {
		c.t.Fatal(err)
	}
	revision := c.Nodes[0].Inside().Core().Auth.View().Revision()
	tokens.Share(func(string) ([]byte, uint64) { return c.hash, revision })
	token, err := tokens.Assign("u", revision)
	if err != nil {
		c.t.Fatal(err)
	}
	return token
}

func (c *upgradeCluster) admin() adminpb.AdminClient {
	return adminpb.NewAdminClient(c.Nodes[0].Client().ActiveConnection())
}

func (c *upgradeCluster) finish() error {
	_, err := c.admin().FinishUpgrade(c.withToken(c.login(0, "root")), &adminpb.FinishUpgradeRequest{})
	return err
}

// awaitStatus waits for the cluster version and each member's supported and stored version.
func (c *upgradeCluster) awaitStatus(want string) {
	c.t.Helper()
	var got string
	testcluster.Wait(c.t, func() string { return fmt.Sprintf("status %q, not %q", want, got) }, func() bool {
		st, err := c.admin().UpgradeStatus(c.withToken(c.login(0, "root")), &adminpb.UpgradeStatusRequest{})
		byName := map[string]string{}
		for _, m := range st.GetMembers() {
			byName[m.Name] = fmt.Sprintf("%d/%d", m.MaxVersion, m.StoredVersion)
		}
		got = fmt.Sprint(st.GetClusterVersion(), " ", byName["n1"], " ", byName["n2"], " ", byName["n3"])
		return err == nil && got == want
	})
}

func awaitVersion2(t *testing.T, nodes []*testcluster.Node) {
	awaitVersion(t, nodes, placementpb.Version2)
}

// awaitVersion waits until the nodes are at the version or a higher one.
func awaitVersion(t *testing.T, nodes []*testcluster.Node, version placementpb.Version) {
	for _, n := range nodes {
		testcluster.Wait(t, func() string { return fmt.Sprint("cluster version ", version) },
			func() bool { return n.Inside().Core().Version.Current() >= version })
	}
}

func TestNewClustersBeginAtTheNewestVersion(t *testing.T) {
	t.Parallel()
	if v := testcluster.Start(t, testcluster.Options{}).Inside().Core().Version.Current(); v != placementpb.MaxVersion {
		t.Errorf("a node alone serves at version %d", v)
	}
	awaitVersion(t, testcluster.StartCluster(t, 3, testcluster.Options{}).Nodes, placementpb.MaxVersion)
}

func TestFinishUpgrade(t *testing.T) {
	if testing.Short() {
		t.Skip("a long run")
	}
	t.Parallel()
	c := startAtVersion1(t, 3)
	wantRefusal := func(err error, code codes.Code, text string) {
		t.Helper()
		if status.Code(err) != code || !strings.Contains(err.Error(), text) {
			t.Errorf("got %v, want %s with %q", err, code, text)
		}
	}
	downgrade := func() error {
		return second(pb.NewMaintenanceClient(c.Nodes[0].Client().ActiveConnection()).Downgrade(c.withToken(c.login(0, "root")), &pb.DowngradeRequest{}))
	}
	c.restart(0, 2)
	c.restart(1, 2)
	c.awaitStatus("1 2/1 2/1 1/1")
	wantRefusal(c.finish(), codes.FailedPrecondition, `("n3") runs an older release`)
	wantRefusal(downgrade(), codes.Unimplemented, "roll back by restarting")
	c.Nodes[2].Close()
	wantRefusal(c.finish(), codes.FailedPrecondition, `("n3") does not answer`)
	c.Nodes[2].Restart()
	c.awaitStatus("1 2/1 2/1 2/1")
	if c.logs.FilterMessageSnippet("authentication is enabled at cluster version 1").Len() == 0 {
		t.Error("no warning of tokens without a secret")
	}

	asUser := c.withToken(c.login(0, "u"))
	wantRefusal(second(c.admin().FinishUpgrade(asUser, &adminpb.FinishUpgradeRequest{})), codes.PermissionDenied, "")
	wantRefusal(second(c.admin().UpgradeStatus(asUser, &adminpb.UpgradeStatusRequest{})), codes.PermissionDenied, "")
	old := c.login(0, "u")
	if !c.accepts(1, old) || !c.accepts(1, c.tokenOfHash()) {
		t.Error("at version 1 a token of the earlier release is refused")
	}
	root := (&authNode{Node: c.Nodes[1], t: t}).as("root")
	before := root.Watch(t.Context(), "k", clientv3.WithCreatedNotify())
	deadline.Receive(t, before)

	for range 2 {
		if err := c.finish(); err != nil {
			t.Fatal(err)
		}
	}
	awaitVersion2(t, c.Nodes)
	c.awaitStatus("2 2/2 2/2 2/2")
	wantRefusal(downgrade(), codes.Unimplemented, "cannot be lowered")
	fresh := c.login(0, "u")
	c.restart(2, 2)
	for i := range c.Nodes {
		if c.accepts(i, old) || c.accepts(i, c.tokenOfHash()) || !c.accepts(i, fresh) {
			t.Errorf("node %d must accept only tokens signed with the secret", i+1)
		}
	}
	// The client logs in again by itself, but keeps its Watch stream.
	after := root.Watch(t.Context(), "k", clientv3.WithCreatedNotify())
	if r := deadline.Receive(t, after); r.Err() != nil {
		t.Fatalf("a watch on a stream from before the raise: %v", r.Err())
	}
	must(t)(root.Put(t.Context(), "k", "v"))
	for _, watch := range []clientv3.WatchChan{before, after} {
		if r := deadline.Receive(t, watch); len(r.Events) != 1 {
			t.Errorf("watch response %+v", r)
		}
	}
}

// No other node verifies its tokens, so it needs no raise to have a secret.
func TestNodeAloneHasASecretAtVersion1(t *testing.T) {
	t.Parallel()
	c := startAtVersion1(t, 1)
	c.restart(0, 2)
	token := c.login(0, "u")
	if c.accepts(0, c.tokenOfHash()) || !c.accepts(0, token) {
		t.Error("the node must accept only its own tokens")
	}
	if err := c.finish(); err != nil {
		t.Fatal(err)
	}
	if v := c.Nodes[0].Inside().Core().Version.Current(); v != placementpb.Version2 || !c.accepts(0, token) {
		t.Errorf("version %d; the token must outlive the raise", v)
	}
}

// A removed member keeps its copy of the secret, so what it signs must no longer count.
func TestRemovalRotatesTheTokenSecret(t *testing.T) {
	if testing.Short() {
		t.Skip("a long run")
	}
	t.Parallel()
	c := startAtVersion1(t, 3)
	for i := range c.Nodes {
		c.restart(i, 2)
	}
	c.awaitStatus("1 2/1 2/1 2/1")
	if err := c.finish(); err != nil {
		t.Fatal(err)
	}
	awaitVersion2(t, c.Nodes)
	own, ofRemoved := c.login(0, "u"), c.login(2, "u")
	if !c.accepts(0, ofRemoved) {
		t.Fatal("a member's token is refused")
	}
	id := c.Nodes[2].Inside().Core().NodeID
	c.Nodes[2].Close()
	root := (&authNode{Node: c.Nodes[0], t: t}).as("root")
	var err error
	testcluster.Wait(t, func() string { return fmt.Sprint("the removal: ", err) }, func() bool {
		_, err = root.MemberRemove(t.Context(), id)
		return !errors.Is(err, rpctypes.ErrUnhealthy)
	})
	if err != nil {
		t.Fatal(err)
	}
	testcluster.Wait(t, func() string { return "the new secret" }, func() bool { return !c.accepts(0, ofRemoved) && !c.accepts(1, ofRemoved) })
	if !c.accepts(0, own) || !c.accepts(1, c.login(0, "u")) {
		t.Error("a token of a remaining member is refused")
	}
}
