package upgrade

import (
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"

	"github.com/hawser-kv/hawser/tests/support/deadline"
)

const (
	rootPassword = "root's password"
	appPassword  = "app's password"
)

// enableAuth adds the users root and app, which may use the keys below /app/.
func enableAuth(t *testing.T, c *clientv3.Client) {
	ctx, must := t.Context(), must(t)
	must(c.UserAdd(ctx, "root", rootPassword))
	must(c.UserGrantRole(ctx, "root", "root"))
	must(c.RoleAdd(ctx, "app"))
	must(c.RoleGrantPermission(ctx, "app", "/app/", "/app0", clientv3.PermissionType(clientv3.PermReadWrite)))
	must(c.UserAdd(ctx, "app", appPassword))
	must(c.UserGrantRole(ctx, "app", "app"))
	must(c.AuthEnable(ctx))
}

// connect returns a client that is logged in as the user, unless that is empty.
func connect(t *testing.T, user, password string, endpoints ...string) *clientv3.Client {
	t.Helper()
	soon := backoff.DefaultConfig
	soon.BaseDelay, soon.MaxDelay = reconnectDelay, reconnectDelay
	c, err := clientv3.New(clientv3.Config{
		Endpoints: endpoints, Username: user, Password: password, DialTimeout: patience, Logger: zap.NewNop(),
		DialOptions: deadline.DialOptions(t, grpc.WithConnectParams(grpc.ConnectParams{Backoff: soon, MinConnectTimeout: patience})),
	})
	check(t, err)
	t.Cleanup(func() { _ = c.Close() })
	return c
}
