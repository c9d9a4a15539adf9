package compat

import (
	"context"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/resolver"
	"google.golang.org/grpc/resolver/manual"

	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/tests/support/etcdtools"
	"github.com/hawser-kv/hawser/tests/support/processes"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// EtcdCluster is several real etcds, of which clients know one.
type EtcdCluster struct {
	// Members is their number; 0: three.
	Members int
}

// Name implements Target.
func (EtcdCluster) Name() string { return "etcd" }

// Start implements Target.
func (e EtcdCluster) Start(t testing.TB) Server {
	t.Helper()
	c := processes.Run(t, processes.Options{
		Binary: etcdtools.Server.Path(t), Dir: t.TempDir(), Members: e.Members, Flags: []string{"--unsafe-no-fsync", "--log-level", "error", cheapHash},
	})
	return etcdClusterServer{c}
}

type etcdClusterServer struct{ cluster *processes.Cluster }

func (s etcdClusterServer) Endpoint() string                      { return s.cluster.Members[0].Client }
func (s etcdClusterServer) Split(context.Context, [][]byte) error { return nil }
func (s etcdClusterServer) LargeDeleteKeys() int                  { return noLargeDeletes }
func (s etcdClusterServer) Stop()                                 { s.cluster.Close() }

// HawserCluster is three processes of this repository's server. Each request, and each watch stream, goes to the next of them. The leaders
// of ranges move from one to the other all the time.
type HawserCluster struct{}

// Name implements Target.
func (HawserCluster) Name() string { return "three hawsers" }

// Start implements Target.
func (HawserCluster) Start(t testing.TB) Server {
	t.Helper()
	c := processes.Run(t, processes.Options{
		Binary: HawserBinary(t), Dir: testcluster.Dir(t), Flags: []string{"--quota-backend-bytes", "2147483648", "--unsafe-no-fsync", cheapHash,
			// What answers are is compared, not how soon a node is missed: a busy machine may stand still for seconds.
			"--heartbeat-interval", "500", "--election-timeout", "5000"},
	})
	var servers []adminpb.AdminClient
	for _, m := range c.Members {
		conn, err := m.Conn()
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = conn.Close() }) // the server is gone
		servers = append(servers, adminpb.NewAdminClient(conn))
	}
	return hawserClusterServer{c, hawserServer{admin: servers[1]}, testcluster.MoveLeadersOf(t, servers, 1)}
}

type hawserClusterServer struct {
	cluster *processes.Cluster
	one     hawserServer
	// stay ends the moving of leaders.
	stay func()
}

func (s hawserClusterServer) Endpoint() string     { return s.cluster.Members[0].Client }
func (s hawserClusterServer) LargeDeleteKeys() int { return hawserBinaryDeleteKeys() }

func (s hawserClusterServer) Stop() {
	s.stay()
	s.cluster.Close()
}

func (s hawserClusterServer) Split(ctx context.Context, keys [][]byte) error {
	return s.one.Split(ctx, keys)
}

func (s hawserClusterServer) Endpoints() []string {
	var all []string
	for _, m := range s.cluster.Members {
		all = append(all, m.Client)
	}
	return all
}

// endpointsOf are all addresses of a server: of most it is one.
func endpointsOf(s Server) []string {
	if several, ok := s.(interface{ Endpoints() []string }); ok {
		return several.Endpoints()
	}
	return []string{s.Endpoint()}
}

// inTurn makes a connection that sends each call to the next of several addresses. It returns what to connect to.
func inTurn(endpoints []string) (target string, options []grpc.DialOption) {
	if len(endpoints) == 1 {
		return endpoints[0], nil
	}
	const scheme = "members"
	members := manual.NewBuilderWithScheme(scheme)
	var state resolver.State
	for _, e := range endpoints {
		state.Addresses = append(state.Addresses, resolver.Address{Addr: e})
	}
	members.InitialState(state)
	return scheme + ":///", []grpc.DialOption{
		grpc.WithResolvers(members), grpc.WithDefaultServiceConfig(`{"loadBalancingConfig": [{"round_robin": {}}]}`),
	}
}
