package console

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/metadata"

	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

func TestTopNamesWhoFailsAndWhy(t *testing.T) {
	n := testcluster.Start(t, testcluster.Options{Configure: func(c *config.Config) { c.BcryptCost, c.MaxRequestBytes = 4, 1024 }})
	c, ctx := n.Client(), t.Context()
	conn := c.ActiveConnection()
	kv, auth, quotas := pb.NewKVClient(conn), pb.NewAuthClient(conn), adminpb.NewQuotasClient(conn)
	for _, user := range []string{"root", "alice", "bob"} {
		must(t)(c.UserAdd(ctx, user, "password"))
		must(t)(c.RoleAdd(ctx, user))
		must(t)(c.UserGrantRole(ctx, user, user))
	}
	must(t)(c.RoleGrantPermission(ctx, "alice", "/a", "/b", clientv3.PermissionType(clientv3.PermReadWrite)))
	must(t)(c.Put(ctx, "/a/1", ""))
	compacted, err := c.Put(ctx, "/a/1", "")
	must(t)(nil, err)
	must(t)(c.Compact(ctx, compacted.Header.Revision))
	must(t)(quotas.SetQuota(ctx, &adminpb.SetQuotaRequest{Prefix: []byte("/a/"), Keys: new(int64(1))}))
	must(t)(quotas.SetLimit(ctx, &adminpb.SetLimitRequest{Limit: &adminpb.Limit{User: "bob", RequestsPerSecond: new(int64(1))}}))
	must(t)(c.AuthEnable(ctx))
	withToken := func(token string) context.Context {
		return metadata.AppendToOutgoingContext(ctx, rpctypes.TokenFieldNameGRPC, token)
	}
	as := func(user string) context.Context {
		resp, err := auth.Authenticate(ctx, &pb.AuthenticateRequest{Name: user, Password: "password"})
		must(t)(nil, err)
		return withToken(resp.Token)
	}
	root, alice, bob := as("root"), as("alice"), as("bob")
	web := visitor{t: t, url: "http://" + n.Inside().ClientAddr()}

	// The errors of these calls do not matter here, only that they are listed.
	watch := func(r *pb.WatchCreateRequest) {
		ctx, cancel := context.WithCancel(alice)
		defer cancel()
		stream, err := pb.NewWatchClient(conn).Watch(ctx)
		must(t)(nil, err)
		must(t)(nil, stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: r}}))
		for resp := (&pb.WatchResponse{}); err == nil && !resp.Canceled; {
			resp, err = stream.Recv()
		}
	}
	fail := func() {
		_, _ = auth.Authenticate(ctx, &pb.AuthenticateRequest{Name: "alice", Password: "secret"})
		_, _ = auth.Authenticate(ctx, &pb.AuthenticateRequest{Name: "secret", Password: "alice"})
		_, _ = kv.Range(withToken("secret"), &pb.RangeRequest{Key: []byte("secret")})
		_, _ = kv.Put(alice, &pb.PutRequest{Key: []byte("secret")})
		_, _ = kv.Put(alice, &pb.PutRequest{Key: []byte("/a/secret")})
		_, _ = kv.Put(alice, &pb.PutRequest{Key: []byte("/a/1"), Value: make([]byte, 1<<20)})
		_, _ = kv.Range(root, &pb.RangeRequest{Key: make([]byte, 1<<20)})
		for range 10 {
			_, _ = pb.NewLeaseClient(conn).LeaseLeases(bob, &pb.LeaseLeasesRequest{})
		}
		watch(&pb.WatchCreateRequest{Key: []byte("secret")})
		watch(&pb.WatchCreateRequest{Key: []byte("/a/1"), StartRevision: 1})
		web.request("POST", "/ui/api/Authenticate", `{"name": "root", "password": "secret"}`)
		web.request("POST", "/v3/kv/deleterange", `{"key": "YQ=="}`)
		web.request("POST", "/v3/kv/put", `{"key": "YQ==", "value": "`+strings.Repeat("A", 800<<10)+`"}`)
		web.request("POST", "/v3/kv/txn", strings.Repeat(" ", 8<<20))
	}
	const wrongPassword, tooLarge = "authentication failed, invalid user ID or password", "the request is too large"
	want := []string{
		" Authenticate: " + wrongPassword, "alice Authenticate: " + wrongPassword, "root Authenticate: " + wrongPassword,
		" Range: invalid auth token", " DeleteRange: user name is empty",
		"alice Put: permission denied", "alice Put: the quota of a prefix is full", "bob LeaseLeases: the user exceeds a rate limit",
		"alice Put: " + tooLarge, "root Range: " + tooLarge, " Put: " + tooLarge, " txn: " + tooLarge,
		"alice Watch: permission denied", "alice Watch: mvcc: required revision has been compacted",
	}
	var got, missing []string
	var top *adminpb.TopResponse
	testcluster.Wait(t, func() string { return fmt.Sprintf("%q in %q", missing, got) }, func() bool {
		fail()
		top, err = adminpb.NewAdminClient(conn).Top(root, &adminpb.TopRequest{WindowSeconds: 60, Limit: 100})
		must(t)(nil, err)
		got = nil
		for _, f := range top.Failures {
			got = append(got, f.User+" "+f.Method+": "+f.Reason)
		}
		missing = slices.DeleteFunc(slices.Clone(want), func(line string) bool { return slices.Contains(got, line) })
		return len(missing) == 0
	})
	for _, f := range top.Failures {
		if f.Address != "127.0.0.1" || f.PerSecond <= 0 || strings.Contains(f.String(), "secret") {
			t.Errorf("listed %v", f)
		}
	}
}

func TestEachFailedCallIsCountedOnce(t *testing.T) {
	n := testcluster.Start(t, testcluster.Options{Configure: func(c *config.Config) { c.MaxRequestBytes = 1024 }})
	conn, ctx := n.Client().ActiveConnection(), t.Context()
	kv, huge := pb.NewKVClient(conn), make([]byte, 1<<20)
	web := visitor{t: t, url: "http://" + n.Inside().ClientAddr()}

	// The errors of these calls do not matter here, only their number.
	_, _ = kv.Put(ctx, &pb.PutRequest{})
	_, _ = kv.Put(ctx, &pb.PutRequest{Key: huge})
	_, _ = kv.DeleteRange(ctx, &pb.DeleteRangeRequest{Key: huge})
	web.request("POST", "/v3/kv/txn", strings.Repeat(" ", 8<<20))
	_, _ = kv.Range(ctx, &pb.RangeRequest{Key: huge})
	_, _ = pb.NewLeaseClient(conn).LeaseRevoke(ctx, &pb.LeaseRevokeRequest{ID: 7})
	_, _ = pb.NewAuthClient(conn).Authenticate(ctx, &pb.AuthenticateRequest{Name: "nobody"})
	web.request("POST", "/ui/api/Authenticate", `{"name": "nobody"}`)

	// The rates have one divisor, so each is given as a multiple of that of the single empty put.
	const want = "reads map[ResourceExhausted:1], writes map[InvalidArgument:1 ResourceExhausted:3], others map[FailedPrecondition:2 NotFound:1]"
	var got string
	testcluster.Wait(t, func() string { return want + ", not " + got }, func() bool {
		top, err := adminpb.NewAdminClient(conn).Top(ctx, &adminpb.TopRequest{WindowSeconds: 60})
		must(t)(nil, err)
		counts := func(s *adminpb.CallStats) map[string]int {
			byCode := map[string]int{}
			for code, rate := range s.GetErrors() {
				byCode[code] = int(rate/top.Calls.Writes.Errors["InvalidArgument"] + 0.5)
			}
			return byCode
		}
		got = fmt.Sprintf("reads %v, writes %v, others %v", counts(top.Calls.Reads), counts(top.Calls.Writes), counts(top.Calls.Others))
		return got == want
	})
}
