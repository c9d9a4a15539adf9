package proxy

import (
	"bytes"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc/codes"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
	adminservice "github.com/hawser-kv/hawser/proxy/admin"
	"github.com/hawser-kv/hawser/proxy/router"
)

// TestStatusIsThatOfTheMetaGroup: etcd/MA2, etcd/S10.
func TestStatusIsThatOfTheMetaGroup(t *testing.T) {
	b := newBackend(t, router.Config{})
	_, addr := startServer(t, b)
	c := newClient(t, addr)
	if _, err := c.Put(t.Context(), "a", "1"); err != nil {
		t.Fatal(err)
	}
	s, err := c.Status(t.Context(), addr)
	if err != nil {
		t.Fatal(err)
	}
	if s.Header.Revision != 2 || s.Version != "3.7.3" || s.StorageVersion != "3.7.0" || s.Leader != memberID ||
		s.RaftTerm != 7 || s.RaftIndex != 21+2 || s.RaftAppliedIndex != 20+2 || s.DbSize != 4096 || s.DbSizeInUse != 2048 ||
		s.IsLearner || s.DbSizeQuota != 0 || len(s.Errors) != 0 {
		t.Errorf("%v", s)
	}
	b.noLeader.Store(true)
	b.lowSpace.Store(true)
	if s, err = c.Status(t.Context(), addr); err != nil {
		t.Fatal(err)
	}
	if s.Leader != 0 || len(s.Errors) != 2 || s.Errors[0] != "etcdserver: no leader" {
		t.Errorf("errors %q", s.Errors)
	}
}

// TestMemberListHasNoRevision: etcd/X5, etcd/M4.
func TestMemberListHasNoRevision(t *testing.T) {
	b := newBackend(t, router.Config{})
	_, addr := startServer(t, b)
	resp, err := newClient(t, addr).MemberList(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if h := resp.Header; h.Revision != 0 || h.MemberId != memberID || h.RaftTerm != 7 {
		t.Errorf("header %v", h)
	}
	if len(resp.Members) != 1 || resp.Members[0].ID != memberID || resp.Members[0].Name != "default" || resp.Members[0].ClientURLs[0] != "http://localhost:2379" {
		t.Errorf("members %v", resp.Members)
	}
}

// TestMemberListIsLinearizableUnlessAskedOtherwise: etcd/M4. Members that have never
// started have no client URLs, and stand in the list all the same.
func TestMemberListIsLinearizableUnlessAskedOtherwise(t *testing.T) {
	old := &placementpb.Node{NodeId: 5, Name: "a", PeerUrls: []string{"http://a:2380"}}
	started := &placementpb.Node{NodeId: 5, Name: "a", PeerUrls: old.PeerUrls, ClientUrls: []string{"http://a:2379"}}
	members := &fakeMembers{known: []*placementpb.Node{old}, asked: []*placementpb.Node{started, {NodeId: 9, Name: "b", PeerUrls: []string{"http://b:2380"}}}}
	_, addr := startServer(t, newBackend(t, router.Config{}), func(c *Config) { c.Members = members })
	c := pb.NewClusterClient(dial(t, addr))
	list := func(linearizable bool) string {
		t.Helper()
		resp, err := c.MemberList(t.Context(), &pb.MemberListRequest{Linearizable: linearizable})
		if err != nil {
			return status.Convert(err).Message()
		}
		text := ""
		for _, m := range resp.Members {
			text += fmt.Sprintf("%x %s %v %v %t\n", m.ID, m.Name, m.PeerURLs, m.ClientURLs, m.IsLearner)
		}
		return text
	}
	if got := list(false); got != "5 a [http://a:2380] [] false\n" {
		t.Errorf("as this node knows them:\n%s", got)
	}
	if got := list(true); got != "5 a [http://a:2380] [http://a:2379] false\n9 b [http://b:2380] [] false\n" {
		t.Errorf("linearizable:\n%s", got)
	}
	members.err = router.ErrTimeout
	if got := list(true); got != "etcdserver: request timed out" {
		t.Errorf("without a sequencer: %s", got)
	}
}

func TestHashKVNamesItsRevisions(t *testing.T) { // etcd/MA4
	b := newBackend(t, router.Config{}, "m")
	_, addr := startServer(t, b)
	c := newClient(t, addr)
	for _, k := range []string{"a", "z"} {
		if _, err := c.Put(t.Context(), k, "1"); err != nil {
			t.Fatal(err)
		}
	}
	first, err := c.HashKV(t.Context(), addr, 0)
	if err != nil {
		t.Fatal(err)
	}
	if first.HashRevision != 3 || first.CompactRevision != -1 || first.Header.Revision != 3 || first.Hash == 0 {
		t.Errorf("%v", first)
	}
	if _, err := c.HashKV(t.Context(), addr, 4); status.Code(err) != codes.OutOfRange && err.Error() != "etcdserver: mvcc: required revision is a future revision" {
		t.Errorf("future: %v", err)
	}
	// A split changes no hash.
	if _, _, err := b.router.Split(t.Context(), 0, []byte("b")); err != nil {
		t.Fatal(err)
	}
	again, err := c.HashKV(t.Context(), addr, 3)
	if err != nil || again.Hash != first.Hash {
		t.Errorf("%v, %v; before the split %v", again, err, first)
	}
}

func TestWhatIsMissingSaysSo(t *testing.T) {
	b := newBackend(t, router.Config{})
	_, addr := startServer(t, b)
	conn := dial(t, addr)
	ctx := t.Context()
	auth, maint := pb.NewAuthClient(conn), pb.NewMaintenanceClient(conn)
	if _, err := maint.Downgrade(ctx, &pb.DowngradeRequest{}); status.Code(err) != codes.Unimplemented {
		t.Errorf("Downgrade: %v", err)
	}
	if _, err := auth.Authenticate(ctx, &pb.AuthenticateRequest{Name: "root", Password: "x"}); !errors.Is(err, rpctypes.ErrGRPCAuthNotEnabled) {
		t.Errorf("Authenticate: %v", err)
	}
	if s, err := auth.AuthStatus(ctx, &pb.AuthStatusRequest{}); err != nil || s.Enabled || s.AuthRevision != 1 {
		t.Errorf("AuthStatus: %v, %v", s, err)
	}
	if _, err := maint.Defragment(ctx, &pb.DefragmentRequest{}); err != nil {
		t.Errorf("Defragment: %v", err)
	}
	h, err := healthpb.NewHealthClient(conn).Check(ctx, &healthpb.HealthCheckRequest{})
	if err != nil || h.Status != healthpb.HealthCheckResponse_SERVING {
		t.Errorf("health: %v, %v", h, err)
	}
}

// A client that is configured with a user works on a server without authentication.
func TestClientWithAUserWorksWithoutAuthentication(t *testing.T) {
	b := newBackend(t, router.Config{})
	_, addr := startServer(t, b)
	c, err := clientv3.New(clientv3.Config{
		Endpoints: []string{addr}, Username: "root", Password: "secret", DialTimeout: time.Minute, Logger: zap.NewNop(),
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	if _, err := c.Put(t.Context(), "a", "1"); err != nil {
		t.Error(err)
	}
}

// Keys longer than a boundary may be halve a range all the same, unless they differ
// so late that no shorter one is between them.
func TestHalvingByLongKeys(t *testing.T) {
	b := newBackend(t, router.Config{})
	_, addr := startServer(t, b)
	c := newClient(t, addr)
	admin := adminpb.NewAdminClient(dial(t, addr))
	long := strings.Repeat("\xff", adminservice.MaxBoundaryBytes)
	for k, value := range map[string]string{"a" + long: long, "b" + long: "", "b" + long + long: ""} {
		if _, err := c.Put(t.Context(), k, value); err != nil {
			t.Fatal(err)
		}
	}
	halve := func(id uint64) (*adminpb.SplitRangeResponse, error) {
		return admin.SplitRange(t.Context(), &adminpb.SplitRangeRequest{At: &adminpb.SplitRangeRequest_RangeId{RangeId: id}})
	}
	split, err := halve(1)
	if err != nil || string(split.Right.Start) != "b" || string(split.Left.End) != "b" {
		t.Fatalf("%v, %v, want a split at \"b\"", split, err)
	}
	if _, err := halve(split.Right.RangeId); status.Code(err) != codes.FailedPrecondition || !strings.Contains(err.Error(), "first 4097 bytes of the keys in the middle") {
		t.Errorf("keys that differ after 4097 bytes: %v", err)
	}
	for _, k := range []string{"a", "b"} {
		got, err := c.Get(t.Context(), k, clientv3.WithPrefix())
		if err != nil {
			t.Fatal(err)
		}
		if want := int64(k[0] - 'a' + 1); got.Count != want {
			t.Errorf("%d keys begin with %s, want %d", got.Count, k, want)
		}
	}
}

func TestAdminSplitsAndDescribes(t *testing.T) {
	b := newBackend(t, router.Config{})
	b.mu.dir[0].Replicas = replicasOn(memberID)
	b.router = b.newRouter(router.Config{})
	_, addr := startServer(t, b)
	c := newClient(t, addr)
	admin := adminpb.NewAdminClient(dial(t, addr))
	ctx := t.Context()

	halve := &adminpb.SplitRangeRequest{At: &adminpb.SplitRangeRequest_RangeId{RangeId: 1}}
	if _, err := admin.SplitRange(ctx, halve); status.Code(err) != codes.FailedPrecondition {
		t.Errorf("halving an empty range: %v", err)
	}
	// Nearly all bytes are in the last two keys: the middle is between them.
	for _, k := range []string{"a", "b", "c", "y", "z"} {
		value := "small"
		if k > "x" {
			value = string(bytes.Repeat([]byte("v"), 1000))
		}
		if _, err := c.Put(ctx, k, value); err != nil {
			t.Fatal(err)
		}
	}
	split, err := admin.SplitRange(ctx, halve)
	if err != nil {
		t.Fatal(err)
	}
	if string(split.Right.Start) != "z" || string(split.Left.End) != "z" || split.Right.RangeId != 2 {
		t.Errorf("halved into %v and %v", split.Left, split.Right)
	}
	at := func(key string) *adminpb.SplitRangeRequest {
		return &adminpb.SplitRangeRequest{At: &adminpb.SplitRangeRequest_Key{Key: []byte(key)}}
	}
	for _, c := range []struct {
		req  *adminpb.SplitRangeRequest
		want codes.Code
	}{
		{at("z"), codes.AlreadyExists},
		{at(""), codes.InvalidArgument},
		{&adminpb.SplitRangeRequest{}, codes.InvalidArgument},
		{at(strings.Repeat("k", adminservice.MaxBoundaryBytes+1)), codes.InvalidArgument},
		{&adminpb.SplitRangeRequest{At: &adminpb.SplitRangeRequest_RangeId{RangeId: 99}}, codes.NotFound},
		{at("m"), codes.OK},
	} {
		if _, err := admin.SplitRange(ctx, c.req); status.Code(err) != c.want {
			t.Errorf("%v: %v, want %v", c.req, err, c.want)
		}
	}
	long := at(strings.Repeat("\xff", adminservice.MaxBoundaryBytes))
	if _, err := admin.SplitRange(ctx, long); err != nil {
		t.Error(err)
	}
	_, err = admin.SplitRange(ctx, long)
	if text := status.Convert(err).Message(); status.Code(err) != codes.AlreadyExists || len(text) > 500 || !strings.Contains(text, "(4096 bytes)") {
		t.Errorf("refused with %v and %d bytes of text: %.500s", status.Code(err), len(text), text)
	}
	list, err := admin.ListRanges(ctx, &adminpb.ListRangesRequest{})
	if err != nil {
		t.Fatal(err)
	}
	if len(list.Ranges) != 4 || list.Revision != 6 || string(list.Ranges[1].Desc.Start) != "m" {
		t.Errorf("%v", list)
	}
	one, err := admin.DescribeRange(ctx, &adminpb.DescribeRangeRequest{RangeId: 1})
	if err != nil || one.Raft.GetTerm() != 3 || !one.Range.Active {
		t.Errorf("%v, %v", one, err)
	}
	if _, err := admin.DescribeRange(ctx, &adminpb.DescribeRangeRequest{RangeId: 99}); status.Code(err) != codes.NotFound {
		t.Errorf("unknown range: %v", err)
	}
	info, err := admin.ServerInfo(ctx, &adminpb.ServerInfoRequest{})
	if err != nil || info.Version != "v0-test" || info.Ranges != 4 || info.LoadedReplicas != 1 || info.NodeId != memberID {
		t.Errorf("%v, %v", info, err)
	}
	get, err := c.Get(ctx, "", clientv3.WithPrefix())
	if err != nil || len(get.Kvs) != 5 {
		t.Errorf("after the splits: %v, %v", get, err)
	}
}
