package integration

import (
	"errors"
	"testing"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

func TestTokensHaveASecretBeforeEveryFounderHasStarted(t *testing.T) {
	t.Parallel()
	c := &upgradeCluster{t: t, Cluster: testcluster.NewCluster(t, 3, testcluster.Options{Configure: func(c *config.Config) { c.BcryptCost = 4 }})}
	late := c.Nodes[2]
	c.Each(func(n *testcluster.Node) {
		if n != late {
			n.Restart()
		}
	})
	c.addUsers()
	if c.accepts(0, c.tokenOfHash()) {
		t.Fatal("a token that is signed with the password hash alone is accepted")
	}
	token := c.login(0, "u")
	late.Restart()
	if !c.accepts(1, token) || !c.accepts(2, token) {
		t.Error("a token must work on every member")
	}
}

func TestInitialRootPasswordProtectsTheFirstRequest(t *testing.T) {
	t.Parallel()
	password := "first"
	opt := testcluster.Options{Configure: func(c *config.Config) { c.BcryptCost, c.InitialRootPassword = 4, password }}
	wantLogins := func(n *testcluster.Node, password string) {
		if _, err := n.Client().Put(t.Context(), "key", "anonymous"); !errors.Is(err, rpctypes.ErrUserEmpty) {
			t.Errorf("a put without a login: %v", err)
		}
		if _, err := n.Client().Authenticate(t.Context(), "root", password); err != nil {
			t.Errorf("root's login: %v", err)
		}
	}
	cluster := testcluster.NewCluster(t, 3, opt)
	cluster.Each(func(n *testcluster.Node) {
		n.Restart()
		wantLogins(n, "first")
	})

	// The option changes nothing while authentication is on.
	password = "second"
	n := cluster.Nodes[0]
	n.Close()
	n.Restart()
	wantLogins(n, "first")
}

// A restored backup, or a start that was interrupted, can have the user root with authentication off.
func TestProxyWithAnInitialRootPasswordKeepsThatOfAnExistingRoot(t *testing.T) {
	t.Parallel()
	cluster := testcluster.StartCluster(t, 1, testcluster.Options{Configure: func(c *config.Config) { c.BcryptCost, c.AcceptProxies = 4, true }})
	must(t)(cluster.Nodes[0].Client().UserAdd(t.Context(), "root", "chosen"))
	c := testcluster.StartProxy(t, testcluster.Options{Configure: func(c *config.Config) { c.BcryptCost, c.InitialRootPassword = 4, "pw" }}, cluster.PeerURL(0)).Client()
	if _, err := c.Get(t.Context(), "key"); !errors.Is(err, rpctypes.ErrUserEmpty) {
		t.Errorf("a get without a login: %v", err)
	}
	must(t)(c.Authenticate(t.Context(), "root", "chosen"))
	if _, err := c.Authenticate(t.Context(), "root", "pw"); !errors.Is(err, rpctypes.ErrAuthFailed) {
		t.Errorf("a login with the initial password: %v", err)
	}
}
