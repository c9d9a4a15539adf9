package integration

import (
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"golang.org/x/crypto/bcrypt"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proxy/auth"
	"github.com/hawser-kv/hawser/tests/support/deadline"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// upgradeCluster has authentication on.
type upgradeCluster struct {
	*testcluster.Cluster
	t *testing.T
	// hash is that of the password of the user u.
	hash []byte
}

func startWithLogins(t *testing.T) *upgradeCluster {
	c := &upgradeCluster{t: t, Cluster: testcluster.StartCluster(t, 3, testcluster.Options{Configure: func(c *config.Config) { c.BcryptCost = 4 }})}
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
	tokens.Share(func(string) ([]byte, uint64) { return c.hash, revision }, c.Nodes[0].Inside().Core().Clocks())
	token, err := tokens.Assign("u", revision)
	if err != nil {
		c.t.Fatal(err)
	}
	return token
}

func (c *upgradeCluster) admin() adminpb.AdminClient {
	return adminpb.NewAdminClient(c.Nodes[0].Client().ActiveConnection())
}

func TestNewClustersBeginAtTheNewestVersion(t *testing.T) {
	t.Parallel()
	c := startWithLogins(t)
	for i, n := range append(c.Nodes, testcluster.Start(t, testcluster.Options{})) {
		if v := n.Inside().Core().Version.Current(); v != placementpb.MaxVersion {
			t.Errorf("node %d serves at version %d", i, v)
		}
	}
	asRoot, asUser := c.withToken(c.login(0, "root")), c.withToken(c.login(0, "u"))
	_, downgrade := pb.NewMaintenanceClient(c.Nodes[0].Client().ActiveConnection()).Downgrade(asRoot, &pb.DowngradeRequest{})
	for _, tc := range []struct {
		err  error
		want codes.Code
	}{
		{second(c.admin().FinishUpgrade(asRoot, &adminpb.FinishUpgradeRequest{})), codes.OK},
		{second(c.admin().FinishUpgrade(asUser, &adminpb.FinishUpgradeRequest{})), codes.PermissionDenied},
		{second(c.admin().UpgradeStatus(asUser, &adminpb.UpgradeStatusRequest{})), codes.PermissionDenied},
		{downgrade, codes.Unimplemented},
	} {
		if status.Code(tc.err) != tc.want {
			t.Errorf("got %v, want %s", tc.err, tc.want)
		}
	}
}

// A removed member keeps its copy of the secret, so what it signs must no longer count.
func TestRemovalRotatesTheTokenSecret(t *testing.T) {
	if testing.Short() {
		t.Skip("a long run")
	}
	t.Parallel()
	c := startWithLogins(t)
	own, ofRemoved := c.login(0, "u"), c.login(2, "u")
	if !c.accepts(0, ofRemoved) {
		t.Fatal("a member's token is refused")
	}
	root := (&authNode{Node: c.Nodes[0], t: t}).as("root")
	before := root.Watch(t.Context(), "k", clientv3.WithCreatedNotify())
	deadline.Receive(t, before)
	id := c.Nodes[2].Inside().Core().NodeID
	c.Nodes[2].Close()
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
	must(t)(root.Put(t.Context(), "k", "v"))
	if r := deadline.Receive(t, before); len(r.Events) != 1 {
		t.Errorf("a watch from before the removal got %+v", r)
	}
}
