package bulk

import (
	"context"
	"fmt"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/tests/compat"
)

const (
	password = "bulk"
	// comparedTenant has a neighbour on each side. A tenant's prefix is its name and a slash.
	comparedTenant = "b"
	// neighbourKeys is how many keys a neighbour writes at once, out of twice as many.
	neighbourKeys = 500
)

var users = []string{"root", "a", comparedTenant, "c"}

// tenancy makes the compared keyspace a tenant. The zero value leaves the cluster without tenants.
type tenancy struct {
	// tokens are those of root and of the tenants' users, by name.
	tokens     map[string]string
	neighbours []*neighbour
}

// neighbour is a tenant that overwrites and deletes its keys, and compacts at its own times.
type neighbour struct {
	name string
	// states are its number of keys after each write that it has not compacted.
	states []neighbourState
}

type neighbourState struct{ revision, keys int64 }

// as has a call made by a user.
func (t *tenancy) as(ctx context.Context, user string) context.Context {
	if md, _ := metadata.FromOutgoingContext(ctx); t.tokens[user] == "" || len(md[rpctypes.TokenFieldNameGRPC]) > 0 {
		return ctx
	}
	return metadata.AppendToOutgoingContext(ctx, rpctypes.TokenFieldNameGRPC, t.tokens[user])
}

// dialOptions have the compared tenant make etcd's calls, and root the others.
func (t *tenancy) dialOptions() []grpc.DialOption {
	return []grpc.DialOption{
		grpc.WithUnaryInterceptor(func(ctx context.Context, method string, req, resp any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
			if !strings.HasPrefix(method, "/etcdserverpb.") {
				ctx = t.as(ctx, "root")
			}
			return invoke(t.as(ctx, comparedTenant), method, req, resp, conn, opts...)
		}),
		grpc.WithStreamInterceptor(func(ctx context.Context, desc *grpc.StreamDesc, conn *grpc.ClientConn, method string, open grpc.Streamer, opts ...grpc.CallOption) (grpc.ClientStream, error) {
			return open(t.as(ctx, comparedTenant), desc, conn, method, opts...)
		}),
	}
}

// stored returns a key of the compared keyspace as root sees it.
func (r *run) stored(key []byte) []byte {
	if r.mix.Tenant {
		return append([]byte(comparedTenant+"/"), key...)
	}
	return key
}

// createTenants comes before the first write.
func (r *run) createTenants() {
	ctx, conn := r.t.Context(), r.members[0].conn
	check := func(_ any, err error) { r.must(err) }
	auth := pb.NewAuthClient(conn)
	r.retry(func(ctx context.Context) error {
		st, err := r.admin().ClusterStatus(ctx, &adminpb.ClusterStatusRequest{})
		if err == nil && st.ClusterVersion < uint32(placementpb.MinVersion) {
			err = fmt.Errorf("the cluster version is %d", st.ClusterVersion)
		}
		return err
	})
	for _, user := range users {
		check(auth.UserAdd(ctx, &pb.AuthUserAddRequest{Name: user, Password: password}))
	}
	check(auth.UserGrantRole(ctx, &pb.AuthUserGrantRoleRequest{User: "root", Role: "root"}))
	check(auth.AuthEnable(ctx, &pb.AuthEnableRequest{}))
	r.login()
	r.tenancy.neighbours = []*neighbour{{name: "a"}, {name: "c"}}
	for _, name := range users[1:] {
		check(adminpb.NewTenantsClient(conn).CreateTenant(ctx, &adminpb.CreateTenantRequest{
			Name: name, Prefix: []byte(name + "/"), Users: []string{name}, RetentionSeconds: placementpb.MaxRetentionSeconds,
		}))
	}
}

// login gets new tokens. As in etcd, those of a single node end with its process.
func (r *run) login() {
	r.tenancy.tokens = nil
	tokens := map[string]string{}
	for _, user := range users {
		r.retry(func(ctx context.Context) error {
			resp, err := pb.NewAuthClient(r.members[0].conn).Authenticate(ctx, &pb.AuthenticateRequest{Name: user, Password: password})
			tokens[user] = resp.GetToken()
			return err
		})
	}
	r.tenancy.tokens = tokens
}

// disturb has a neighbour write, perhaps compact, and count its keys at the oldest revision that it kept.
func (r *run) disturb() {
	n := oneOf(r.rng, r.tenancy.neighbours...)
	ctx, cancel := context.WithTimeout(r.tenancy.as(r.t.Context(), n.name), timeout)
	defer cancel()
	kv := pb.NewKVClient(r.anyMember().conn)
	key := func(i int) []byte { return fmt.Appendf(nil, "%04d", i) }
	count := &pb.RangeRequest{Key: allKeys.key, RangeEnd: allKeys.end, CountOnly: true}
	for range between(r.rng, 1, 3) {
		txn, kept := &pb.TxnRequest{}, r.rng.IntN(neighbourKeys)
		txn.Success = append(txn.Success, deleteOp(&pb.DeleteRangeRequest{Key: key(kept + neighbourKeys), RangeEnd: key(2 * neighbourKeys)}))
		for i := range neighbourKeys {
			txn.Success = append(txn.Success, putOp(&pb.PutRequest{Key: key(kept + i), Value: key(kept)}))
		}
		txn.Success = append(txn.Success, rangeOp(count))
		resp, err := kv.Txn(ctx, txn)
		r.must(err)
		n.states = append(n.states, neighbourState{resp.Header.Revision, resp.Responses[len(resp.Responses)-1].GetResponseRange().Count})
	}
	if drop := r.rng.IntN(len(n.states)); drop > 0 && r.chance(50) {
		n.states = n.states[drop:]
		r.note("tenant %s compacts at %d", n.name, n.states[0].revision)
		_, err := kv.Compact(ctx, &pb.CompactionRequest{Revision: n.states[0].revision, Physical: r.chance(70)})
		r.must(err)
	}
	count.Revision = n.states[0].revision
	if resp, err := kv.Range(ctx, count); err != nil || resp.Count != n.states[0].keys {
		r.t.Fatalf("tenant %s has %d keys at revision %d, want %d: %v", n.name, resp.GetCount(), count.Revision, n.states[0].keys, err)
	}
	r.history.maySkip = true
	r.read(compat.Range, &pb.RangeRequest{Key: []byte{0}})
}
