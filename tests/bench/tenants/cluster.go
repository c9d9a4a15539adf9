package main

import (
	"context"
	"fmt"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/tests/bench/harness"
	"github.com/hawser-kv/hawser/tests/support/processes"
)

const password = "bench"

// sharedCluster is a Hawser cluster with tenants.
type sharedCluster struct {
	*harness.Cluster
	root    client
	tenants []client
}

// startShared starts a cluster with empty tenants. The keys outside them have a short retention, so
// that the tenants' compactions make the nodes remove old versions.
func startShared(ctx context.Context, o options) (_ *sharedCluster, err error) {
	binary, err := harness.Binary(harness.Hawser, o.hawser)
	if err != nil {
		return nil, err
	}
	flags := append([]string{"--bcrypt-cost", "4", "--auth-token-ttl", "86400",
		"--auto-compaction-mode", "periodic", "--auto-compaction-retention", (o.period / 2).String()}, o.serverFlags...)
	c := &sharedCluster{}
	if c.Cluster, err = harness.Start(ctx, processes.Options{Binary: binary, Dir: o.dir, Flags: flags}); err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			c.Stop()
		}
	}()
	if err := c.AwaitVersion(ctx); err != nil {
		return nil, err
	}
	if err := c.enableAuth(ctx); err != nil {
		return nil, err
	}
	began := time.Now()
	for i := range o.tenants {
		tenant, err := c.addTenant(ctx, tenantName(i), i)
		if err != nil {
			return nil, err
		}
		c.tenants = append(c.tenants, tenant)
	}
	fmt.Printf("created %d tenants and their users in %.1f s\n", o.tenants, time.Since(began).Seconds())
	return c, nil
}

func tenantName(i int) string { return fmt.Sprintf("t%04d", i) }

func prefixOf(tenant string) string { return "/tenants/" + tenant + "/" }

func (c *sharedCluster) enableAuth(ctx context.Context) (err error) {
	auth := pb.NewAuthClient(c.Conns[0])
	if _, err := auth.UserAdd(ctx, &pb.AuthUserAddRequest{Name: "root", Password: password}); err != nil {
		return err
	}
	if _, err := auth.UserGrantRole(ctx, &pb.AuthUserGrantRoleRequest{User: "root", Role: "root"}); err != nil {
		return err
	}
	if _, err := auth.AuthEnable(ctx, &pb.AuthEnableRequest{}); err != nil {
		return err
	}
	c.root, err = c.login(ctx, "root", 0)
	return err
}

// login makes a new connection to a member, which is counted round robin.
func (c *sharedCluster) login(ctx context.Context, user string, member int) (client, error) {
	conns, err := c.Connect(c.Members[member%len(c.Members):], 1)
	if err != nil {
		return client{}, err
	}
	resp, err := pb.NewAuthClient(conns[0]).Authenticate(ctx, &pb.AuthenticateRequest{Name: user, Password: password})
	return client{conns[0], resp.GetToken()}, err
}

func (c *sharedCluster) addUser(ctx context.Context, name string, member int) (client, error) {
	if _, err := pb.NewAuthClient(c.root).UserAdd(ctx, &pb.AuthUserAddRequest{Name: name, Password: password}); err != nil {
		return client{}, err
	}
	return c.login(ctx, name, member)
}

// addTenant creates a tenant with a user of its name.
func (c *sharedCluster) addTenant(ctx context.Context, name string, member int) (client, error) {
	user, err := c.addUser(ctx, name, member)
	if err == nil {
		_, err = adminpb.NewTenantsClient(c.root).CreateTenant(ctx, &adminpb.CreateTenantRequest{Name: name, Prefix: []byte(prefixOf(name)), Users: []string{name}})
	}
	return user, err
}
