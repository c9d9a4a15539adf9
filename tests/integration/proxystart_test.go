package integration

import (
	"fmt"
	"slices"
	"testing"

	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proxy"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// A request that ends a user's connections, or a login, reaches only the proxies that a member knows.
func TestProxyCanReachAMemberBeforeItOpensItsServer(t *testing.T) {
	t.Parallel()
	cluster := testcluster.StartCluster(t, 1, testcluster.Options{Configure: func(c *config.Config) { c.AcceptProxies = true }})
	admin := adminpb.NewAdminClient(cluster.Nodes[0].Client().ActiveConnection())
	awaitListing := func(*proxy.Config) {
		var resp *adminpb.TopResponse
		var err error
		testcluster.Wait(t, func() string { return fmt.Sprintf("a proxy among %v, %v", resp.GetServers(), err) }, func() bool {
			resp, err = admin.Top(t.Context(), &adminpb.TopRequest{})
			return slices.ContainsFunc(resp.GetServers(), (*adminpb.ServerAnswer).GetProxy)
		})
	}
	testcluster.StartProxy(t, testcluster.Options{TuneServer: awaitListing}, cluster.PeerURL(0))
}
