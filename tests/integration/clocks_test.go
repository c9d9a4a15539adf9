package integration

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/cmd/node"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
	"github.com/hawser-kv/hawser/tests/support/wallclock"
)

// Each server has another clock. The last one is a proxy.
func TestSkewedClocksAreReportedAndEndNoLogin(t *testing.T) {
	key := filepath.Join(t.TempDir(), "key")
	if err := os.WriteFile(key, []byte("secret"), 0o600); err != nil {
		t.Fatal(err)
	}
	for kind, options := range map[string]string{"simple": "", "jwt": ",sign-method=HS256,priv-key=" + key} {
		t.Run(kind, func(t *testing.T) {
			check := func(_ any, err error) {
				t.Helper()
				if err != nil {
					t.Fatal(err)
				}
			}
			var clocks [4]wallclock.Clock
			for i, skew := range []time.Duration{6 * time.Minute, 0, -time.Hour, 24 * time.Hour} {
				clocks[i].Step(skew)
			}
			var started atomic.Int32
			core, logs := observer.New(zap.WarnLevel)
			opt := testcluster.Options{
				Logger: zap.New(core),
				Tune:   func(c *node.CoreConfig) { c.Now = clocks[started.Add(1)-1].Now },
				Configure: func(c *config.Config) {
					c.AuthToken = kind + options
					c.BcryptCost = 4
				},
			}
			c, ctx := testcluster.StartCluster(t, 3, opt), t.Context()
			var conns []*grpc.ClientConn
			for _, n := range c.Nodes {
				conns = append(conns, n.Client().ActiveConnection())
			}
			var status *adminpb.ClusterStatusResponse
			testcluster.Wait(t, func() string { return fmt.Sprint("two skewed clocks in ", status) }, func() bool {
				status, _ = adminpb.NewAdminClient(conns[0]).ClusterStatus(ctx, &adminpb.ClusterStatusRequest{})
				skews := slices.DeleteFunc(status.GetProblems(), func(p *adminpb.Problem) bool { return p.Kind != "clock-skew" })
				return len(skews) == 2 && strings.Contains(fmt.Sprint(skews), "is 6m0s ahead") && strings.Contains(fmt.Sprint(skews), "is 1h0m0s behind")
			})
			conns = append(conns, testcluster.StartProxy(t, opt, c.PeerURL(0)).Client().ActiveConnection())
			testcluster.Wait(t, func() string { return "warnings of three servers" }, func() bool {
				return logs.FilterMessageSnippet("clock skew detected").Len() >= 3
			})

			root := c.Nodes[0].Client()
			check(root.UserAdd(ctx, "root", "secret"))
			check(root.UserGrantRole(ctx, "root", "root"))
			check(root.AuthEnable(ctx))
			for i, from := range conns {
				login, err := pb.NewAuthClient(from).Authenticate(ctx, &pb.AuthenticateRequest{Name: "root", Password: "secret"})
				check(login, err)
				clocks[0].Step(time.Hour)
				for j, to := range conns {
					if _, err := pb.NewKVClient(to).Put(metadata.AppendToOutgoingContext(ctx, "token", login.Token), &pb.PutRequest{Key: []byte("k")}); err != nil {
						t.Errorf("login at server %d, put at server %d: %v", i, j, err)
					}
				}
			}
		})
	}
}
