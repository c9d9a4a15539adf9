package main

import (
	"context"
	"fmt"
	"slices"
	"time"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/tests/bench/harness"
)

// putsInFlight makes the servers batch, so that the work for each request weighs most.
const putsInFlight = 64

// measurePuts compares the servers' CPU for a tenant's user and for a user with a role. Both write the
// same stored keys through the same member, in pairs of turns whose order alternates.
func measurePuts(ctx context.Context, o options) error {
	c, err := startShared(ctx, o)
	if err != nil {
		return err
	}
	defer c.Stop()
	prefix := []byte(prefixOf(tenantName(0)))
	plain, err := userWithRole(ctx, c, "plain", prefix)
	if err != nil {
		return err
	}
	users, prefixes := [2]client{plain, c.tenants[0]}, [2][]byte{prefix, nil}
	var total [2]time.Duration
	var ratios []float64
	for turn := range 1 + o.turns {
		var cpu [2]time.Duration
		for _, who := range []int{turn % 2, 1 - turn%2} {
			if cpu[who], err = cpuOfPuts(ctx, o, c, users[who], prefixes[who]); err != nil {
				return err
			}
		}
		if turn > 0 { // the first warms up
			total[0], total[1], ratios = total[0]+cpu[0], total[1]+cpu[1], append(ratios, float64(cpu[1])/float64(cpu[0]))
		}
	}
	slices.Sort(ratios)
	puts := time.Duration(o.turns * o.puts)
	fmt.Printf("CPU of a put: %s with a role, %s as a tenant, %.3fx; quartiles of the pairs: %.3fx, %.3fx, %.3fx\n",
		total[0]/puts, total[1]/puts, float64(total[1])/float64(total[0]), ratios[o.turns/4], ratios[o.turns/2], ratios[o.turns*3/4])
	return nil
}

func userWithRole(ctx context.Context, c *sharedCluster, name string, prefix []byte) (client, error) {
	auth := pb.NewAuthClient(c.root)
	if _, err := auth.RoleAdd(ctx, &pb.AuthRoleAddRequest{Name: name}); err != nil {
		return client{}, err
	}
	permission := &authpb.Permission{PermType: authpb.Permission_READWRITE, Key: prefix, RangeEnd: adminpb.EntryEnd(prefix, false)}
	if _, err := auth.RoleGrantPermission(ctx, &pb.AuthRoleGrantPermissionRequest{Name: name, Perm: permission}); err != nil {
		return client{}, err
	}
	user, err := c.addUser(ctx, name, 0)
	if err == nil {
		_, err = auth.UserGrantRole(ctx, &pb.AuthUserGrantRoleRequest{User: name, Role: name})
	}
	return user, err
}

func cpuOfPuts(ctx context.Context, o options, c *sharedCluster, user client, prefix []byte) (time.Duration, error) {
	before, err := c.Usages()
	if err != nil {
		return 0, err
	}
	err = harness.Each(ctx, putsInFlight, o.puts, func(ctx context.Context, _, i int) error {
		_, err := pb.NewKVClient(user).Put(ctx, &pb.PutRequest{Key: slices.Concat(prefix, key(i%o.keys)), Value: randomValue(o.valueBytes)})
		return err
	})
	if err != nil {
		return 0, err
	}
	after, err := c.Usages()
	return after.Sum().CPU - before.Sum().CPU, err
}
