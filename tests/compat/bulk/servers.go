package bulk

import (
	"fmt"
	"math"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/hawser-kv/hawser/tests/compat"
	"github.com/hawser-kv/hawser/tests/support/deadline"
	"github.com/hawser-kv/hawser/tests/support/etcdtools"
	"github.com/hawser-kv/hawser/tests/support/processes"
)

// timeout bounds one call. It allows for a loaded machine and a server that checks its invariants.
const timeout = 3 * deadline.Limit

// server is a connection to etcd or to a member of Hawser.
type server struct {
	*compat.Client
	conn *grpc.ClientConn
	// member is nil for etcd.
	member *processes.Member
}

func (r *run) startServers() {
	const largeTxns = "--max-txn-ops=1024"
	// etcd gives a request 5 s and two election timeouts, which must suffice to delete all keys.
	// It also waits up to one at its start.
	election := fmt.Sprintf("--election-timeout=%d", min(max(1000, r.mix.Keys/8), 40_000))
	etcd := etcdtools.StartEtcd(r.t, largeTxns, election, "--quota-backend-bytes=8000000000")
	r.etcd = r.dial(etcd.Endpoint, nil)
	// An election on an overloaded machine would leave a write with an ambiguous result.
	flags := []string{largeTxns, "--election-timeout=5000", "--bcrypt-cost=4", "--auth-token-ttl=1000000"}
	r.cluster = processes.Run(r.t, processes.Options{
		Binary: compat.ShippedBinary(r.t), Dir: r.t.TempDir(), Members: r.mix.Members, Flags: flags,
	})
	for _, m := range r.cluster.Members {
		r.members = append(r.members, r.dial(m.Client, m))
	}
}

func (r *run) dial(address string, m *processes.Member) *server {
	options := []grpc.DialOption{grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(math.MaxInt32))}
	if m != nil {
		options = append(options, r.tenancy.dialOptions()...)
	}
	conn, err := grpc.NewClient("passthrough:///"+address, options...)
	r.must(err)
	r.t.Cleanup(func() { conn.Close() })
	return &server{compat.NewClient(conn, timeout), conn, m}
}

func (r *run) anyMember() *server { return oneOf(r.rng, r.members...) }
