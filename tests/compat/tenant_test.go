package compat

import (
	"context"
	"fmt"
	"math"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protopath"
	"google.golang.org/protobuf/reflect/protorange"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// TestTenantEqualsEtcd is the same promise for a tenant whose neighbour writes and compacts after each
// of its writes. So etcd's revision r is the tenant's 2r - 2, and the client converts. The run leaves
// out what docs/reference/tenants.md lists: hashes and changes of alarms.
func TestTenantEqualsEtcd(t *testing.T) {
	t.Parallel()
	settings := ReadSettings(t)
	if testing.Short() {
		settings = settings.quick()
	}
	tenant := &tenantServer{}
	c := Campaign{Target: tenant, Seed: settings.Seed + 5000, Steps: settings.Steps / 2, Ranges: 7}
	c.Runner.OptionsB = []grpc.DialOption{grpc.WithUnaryInterceptor(tenant.unary), grpc.WithStreamInterceptor(tenant.stream)}
	c.tolerate(t, settings.All)
	generator, made := NewGenerator(c.Seed, c.Steps, c.Ranges), 0
	_, difference, met := c.run(t, func(r *Runner) (Op, bool) {
		op := generator.Next(&r.State, r.Watchers())
		for needsRoot(op) {
			op = generator.Next(&r.State, r.Watchers())
		}
		made++
		return op, made <= c.Steps
	})
	if t.Log(met); difference != nil {
		t.Fatalf("seed %d: %s", c.Seed, difference)
	}
}

func needsRoot(op Op) bool {
	alarm, _ := op.Request.(*pb.AlarmRequest)
	return op.Kind == HashKV || alarm.GetAction() != pb.AlarmRequest_GET
}

// rewriteNumbers changes the int64 fields of some names, at any depth.
func rewriteNumbers(m proto.Message, change func(int64) int64, names ...protoreflect.Name) {
	_ = protorange.Range(m.ProtoReflect(), func(p protopath.Values) error { // never fails
		last := p.Index(-1)
		for _, name := range names {
			if f := last.Step.FieldDescriptor(); f != nil && f.Name() == name && f.Kind() == protoreflect.Int64Kind {
				p.Index(-2).Value.Message().Set(f, protoreflect.ValueOfInt64(change(last.Value.Int())))
			}
		}
		return nil
	})
}

var revisionFields = []protoreflect.Name{
	"revision", "start_revision", "compact_revision", "create_revision", "mod_revision",
	"min_mod_revision", "max_mod_revision", "min_create_revision", "max_create_revision",
}

func withTenantRevisions(request any) proto.Message {
	m := proto.Clone(request.(proto.Message))
	rewriteNumbers(m, func(r int64) int64 {
		if r < 2 || r > math.MaxInt64/2 {
			return r
		}
		return 2*r - 2
	}, revisionFields...)
	return m
}

func toEtcdRevisions(response any) {
	rewriteNumbers(response.(proto.Message), func(r int64) int64 {
		if r < 2 {
			return r
		}
		return r/2 + 1
	}, revisionFields...)
}

// withEtcdSize converts the size that gRPC reports for an oversized request. The tenant's higher
// revisions can take more bytes than those of the original request.
func withEtcdSize(err error, sent, original proto.Message) error {
	size := func(m proto.Message) string { return fmt.Sprintf("larger than max (%d vs.", proto.Size(m)) }
	converted := status.Convert(err).Proto()
	converted.Message = strings.Replace(converted.Message, size(sent), size(original), 1)
	return status.ErrorProto(converted)
}

const tenantPrefix = "t\xfe"

// tenantServer is a Target that can be started once, and its Server.
type tenantServer struct {
	node            *testcluster.Node
	root, neighbour *clientv3.Client
	token           string
}

func (*tenantServer) Name() string         { return "tenant" }
func (s *tenantServer) Endpoint() string   { return s.node.Inside().ClientAddr() }
func (*tenantServer) LargeDeleteKeys() int { return shippedDeleteKeys }
func (*tenantServer) Stop()                {}

func (s *tenantServer) Start(t testing.TB) Server {
	must := func(_ any, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	s.node = testcluster.Start(t, testcluster.Options{Configure: func(c *config.Config) { c.BcryptCost, c.QuotaBackendBytes = 4, 2<<30 }})
	testcluster.Wait(t, func() string { return "the first cut" }, func() bool { return s.node.Inside().Core().Version.Known() })
	ctx, setup := t.Context(), s.node.Client()
	for _, user := range []string{"root", "tenant", "neighbour"} {
		must(setup.UserAdd(ctx, user, "secret"))
	}
	must(setup.UserGrantRole(ctx, "root", "root"))
	must(setup.AuthEnable(ctx))
	as := func(user string) *clientv3.Client {
		c, err := clientv3.New(clientv3.Config{Endpoints: []string{s.Endpoint()}, Username: user, Password: "secret", Logger: zap.NewNop(), Context: ctx})
		must(c, err)
		t.Cleanup(func() { c.Close() })
		return c
	}
	s.root = as("root")
	for _, r := range []*adminpb.CreateTenantRequest{{Name: "tenant", Prefix: []byte(tenantPrefix)}, {Name: "neighbour", Prefix: []byte("t\xff")}} {
		r.Users, r.RetentionSeconds = []string{r.Name}, placementpb.MaxRetentionSeconds
		must(adminpb.NewTenantsClient(s.root.ActiveConnection()).CreateTenant(ctx, r))
	}
	login, err := setup.Authenticate(ctx, "tenant", "secret")
	must(login, err)
	s.neighbour, s.token = as("neighbour"), login.Token
	return s
}

func (s *tenantServer) Split(ctx context.Context, keys [][]byte) error {
	var stored [][]byte
	for _, key := range keys {
		key = key[max(len(tenantPrefix)+len(key)-maxBoundaryBytes, 0):] // the longest keys differ at their ends
		stored = append(stored, append([]byte(tenantPrefix), key...))
	}
	return hawserServer{admin: adminpb.NewAdminClient(s.root.ActiveConnection())}.Split(ctx, stored)
}

// unary sends a request as the tenant, and has the neighbour write and compact after each new revision.
func (s *tenantServer) unary(ctx context.Context, method string, req, resp any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
	sent := withTenantRevisions(req)
	if err := invoke(metadata.AppendToOutgoingContext(ctx, "token", s.token), method, sent, resp, conn, opts...); err != nil {
		return withEtcdSize(err, sent, req.(proto.Message))
	}
	// An even revision is the tenant's own.
	if revision := resp.(interface{ GetHeader() *pb.ResponseHeader }).GetHeader().GetRevision(); revision > 0 && revision%2 == 0 {
		put, err := s.neighbour.Txn(ctx).If(clientv3.Compare(clientv3.ModRevision("\x00"), "<", revision)).Then(clientv3.OpPut("\x00", "v")).Commit()
		if err == nil && put.Succeeded {
			_, err = s.neighbour.Compact(ctx, put.Header.Revision)
		}
		if err != nil {
			return err
		}
	}
	toEtcdRevisions(resp)
	return nil
}

func (s *tenantServer) stream(ctx context.Context, desc *grpc.StreamDesc, conn *grpc.ClientConn, method string, open grpc.Streamer, opts ...grpc.CallOption) (grpc.ClientStream, error) {
	stream, err := open(metadata.AppendToOutgoingContext(ctx, "token", s.token), desc, conn, method, opts...)
	return tenantStream{stream}, err
}

type tenantStream struct{ grpc.ClientStream }

func (s tenantStream) SendMsg(m any) error { return s.ClientStream.SendMsg(withTenantRevisions(m)) }

func (s tenantStream) RecvMsg(m any) error {
	err := s.ClientStream.RecvMsg(m)
	if err == nil {
		toEtcdRevisions(m)
	}
	return err
}
