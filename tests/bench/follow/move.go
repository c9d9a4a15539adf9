package main

import (
	"context"
	"fmt"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/metadata"

	"github.com/hawser-kv/hawser/tests/bench/harness"
)

const tenantName, tenantPrefix, rootPassword = "moved", "moved/", "bench"

// measureMove loads one store into a new cluster, and then into a tenant of another.
func measureMove(ctx context.Context, o *options, record func(result)) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	s, err := startSource(ctx, o, 1)
	if err != nil {
		return err
	}
	defer s.Stop()
	if err := fill(ctx, pb.NewKVClient(s.Conns[0]), o.SmallKeys, func(key int) *pb.RequestOp { return harness.PutOp(keyAt(key), randomValue()) }); err != nil {
		return err
	}
	var rates []float64
	for _, target := range []string{"cluster", "tenant"} {
		r, err := measureArrival(ctx, o, s, target)
		if err != nil {
			return fmt.Errorf("into a %s: %w", target, err)
		}
		record(r)
		rates = append(rates, r.rate())
	}
	fmt.Printf("a tenant loads at %.2f times the rate of a cluster\n", rates[1]/rates[0])
	return nil
}

// measureArrival measures from the start of following until every node counts all keys.
func measureArrival(ctx context.Context, o *options, s *source, target string) (result, error) {
	f, err := startFollower(ctx, o, "--bcrypt-cost", "4")
	if err != nil {
		return result{}, err
	}
	defer f.Stop()
	start, prefix := []string{"follow", "start"}, ""
	if target == "tenant" {
		start, prefix = []string{"tenant", "follow", tenantName, "--user", "root:" + rootPassword}, tenantPrefix
		if ctx, err = f.createTenant(ctx); err != nil {
			return result{}, err
		}
	}
	r, err := f.peakDuring("move", o.SmallKeys, func() error {
		if err := f.run(ctx, append(start, "--source", s.distant[0], "--wait")...); err != nil {
			return err
		}
		return f.awaitKeys(ctx, prefix, o.SmallKeys)
	})
	r.Target = target
	return r, err
}

// createTenant turns authentication on, and returns a context with root's token.
func (f *follower) createTenant(ctx context.Context) (context.Context, error) {
	users := pb.NewAuthClient(f.Conns[0])
	if _, err := users.UserAdd(ctx, &pb.AuthUserAddRequest{Name: "root", Password: rootPassword}); err != nil {
		return nil, err
	}
	if _, err := users.UserGrantRole(ctx, &pb.AuthUserGrantRoleRequest{User: "root", Role: "root"}); err != nil {
		return nil, err
	}
	if _, err := users.AuthEnable(ctx, &pb.AuthEnableRequest{}); err != nil {
		return nil, err
	}
	if err := f.run(ctx, "tenant", "create", tenantName, "--prefix", tenantPrefix, "--user", "root:"+rootPassword); err != nil {
		return nil, err
	}
	login, err := users.Authenticate(ctx, &pb.AuthenticateRequest{Name: "root", Password: rootPassword})
	return metadata.AppendToOutgoingContext(ctx, rpctypes.TokenFieldNameGRPC, login.GetToken()), err
}

func (f *follower) awaitKeys(ctx context.Context, prefix string, keys int) error {
	ctx, cancel := context.WithTimeout(ctx, 20*time.Second)
	defer cancel()
	all := &pb.RangeRequest{Key: append([]byte(prefix), keyAt(0)...), RangeEnd: append([]byte(prefix), keyAt(keys)...), CountOnly: true, Serializable: true}
	return harness.Together(ctx, len(f.Conns), func(ctx context.Context, node int) error {
		for {
			counted, err := pb.NewKVClient(f.Conns[node]).Range(ctx, all)
			if counted.GetCount() == int64(keys) {
				return nil
			}
			if harness.Pause(ctx, 10*time.Millisecond) != nil {
				return fmt.Errorf("node %d has %d of %d keys: %v", node, counted.GetCount(), keys, err)
			}
		}
	})
}
