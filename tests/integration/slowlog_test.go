package integration

import (
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/tests/support/deadline"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

func TestSlowRequestLogNamesTheUserAndTheError(t *testing.T) {
	t.Parallel()
	core, logs := observer.New(zap.WarnLevel)
	n := testcluster.Start(t, testcluster.Options{Logger: zap.New(core), Configure: func(c *config.Config) {
		c.BcryptCost, c.WarningUnaryRequestDuration = 4, time.Nanosecond
	}})
	ctx, c, o := t.Context(), n.Client(), outcome{t: t}
	o.of(c.UserAdd(ctx, "root", "secret")).is(nil)
	o.of(c.UserGrantRole(ctx, "root", "root")).is(nil)
	o.of(c.AuthEnable(ctx)).is(nil)
	root, err := clientv3.New(clientv3.Config{
		Endpoints: []string{n.Inside().ClientAddr()}, Username: "root", Password: "secret", Logger: zap.NewNop(), DialOptions: deadline.DialOptions(t),
	})
	o.of(nil, err).is(nil)
	defer root.Close()
	o.of(root.Put(ctx, "k", "v", clientv3.WithLease(7))).is(rpctypes.ErrLeaseNotFound)
	if logs.FilterField(zap.String("user", "root")).FilterField(zap.String("error", rpctypes.ErrLeaseNotFound.Error())).Len() != 1 {
		t.Errorf("the log has %v", logs.All())
	}
}
