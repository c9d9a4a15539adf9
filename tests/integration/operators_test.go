package integration

import (
	"bytes"
	"slices"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

const operatorKey = "hawser:operator"

// The test follows the services' definitions, so it covers calls that are added later.
func TestOperatorSeesTheStateButNoKey(t *testing.T) {
	t.Parallel()
	n, ctx := startWithAuth(t, testcluster.Options{}), t.Context()
	n.permit(clientv3.PermRead, operatorKey, "")
	admin := adminpb.NewAdminClient(n.root.ActiveConnection())
	var split *adminpb.SplitRangeResponse
	for _, key := range []string{"/secret/a", "/secret/b at c"} {
		var err error
		split, err = admin.SplitRange(ctx, &adminpb.SplitRangeRequest{At: &adminpb.SplitRangeRequest_Key{Key: []byte(key)}})
		must(t)(nil, err)
	}
	for _, keys := range []int64{100, 0} {
		must(t)(adminpb.NewQuotasClient(n.root.ActiveConnection()).SetQuota(ctx, &adminpb.SetQuotaRequest{Prefix: []byte("/secret/"), Keys: &keys}))
	}
	testcluster.Wait(t, func() string { return "a merge and a hot key" }, func() bool {
		must(t)(n.root.Put(ctx, "/secret/hot", "secret"))
		_, _ = admin.MergeRange(ctx, &adminpb.MergeRangeRequest{RangeId: split.Left.RangeId, RightRangeId: split.Right.RangeId})
		events, _ := adminpb.NewEventsClient(n.root.ActiveConnection()).ListEvents(ctx, &adminpb.ListEventsRequest{Kinds: []string{"merge"}})
		top, _ := admin.Top(ctx, &adminpb.TopRequest{})
		return len(events.GetEvents()) > 0 && len(top.GetKeys()) > 0
	})

	operator, conn := withToken(t, n.as("u")), n.Client().ActiveConnection()
	var served []string
	call := func(service protoreflect.ServiceDescriptor, method protoreflect.MethodDescriptor) {
		var request any = &emptypb.Empty{}
		if method.Name() == "DescribeRange" {
			request = &adminpb.DescribeRangeRequest{RangeId: split.Left.RangeId}
		}
		stream, err := conn.NewStream(operator, &grpc.StreamDesc{ServerStreams: true}, "/"+string(service.FullName())+"/"+string(method.Name()))
		must(t)(nil, err)
		_ = stream.SendMsg(request) // RecvMsg has the error.
		var answer emptypb.Empty
		switch err := stream.RecvMsg(&answer); {
		case err == nil:
			served = append(served, string(method.Name()))
			if content := answer.ProtoReflect().GetUnknown(); bytes.Contains(content, []byte("secret")) {
				t.Errorf("%s shows a key: %q", method.Name(), content)
			}
		case !slices.Contains([]codes.Code{codes.PermissionDenied, codes.Unimplemented}, status.Code(err)) && service.Name() != "Past":
			t.Errorf("%s: %v", method.Name(), err)
		}
	}
	for file := range func(yield func(protoreflect.FileDescriptor) bool) {
		protoregistry.GlobalFiles.RangeFilesByPackage("hawser.adminpb", yield)
	} {
		for i := range file.Services().Len() {
			service := file.Services().Get(i)
			for j := range service.Methods().Len() {
				call(service, service.Methods().Get(j))
			}
		}
	}
	slices.Sort(served)
	if got, want := strings.Join(served, " "), "ClusterStatus DescribeRange GetSettings ListEvents ListJobs ListNodes ListRanges ListRules RangeMap ServerInfo Top UpgradeStatus"; got != want {
		t.Errorf("an operator may call %s, want %s", got, want)
	}
	for what, err := range map[string]error{
		"the traffic of a prefix": second(adminpb.NewAdminClient(conn).Top(operator, &adminpb.TopRequest{Prefix: []byte("/s")})),
		"a key":                   second(pb.NewKVClient(conn).Range(operator, &pb.RangeRequest{Key: []byte("/secret/hot")})),
		"a new role":              second(pb.NewAuthClient(conn).RoleAdd(operator, &pb.AuthRoleAddRequest{Name: "x"})),
		"a defragmentation":       second(pb.NewMaintenanceClient(conn).Defragment(operator, &pb.DefragmentRequest{})),
	} {
		if rpctypes.Error(err) != rpctypes.ErrPermissionDenied {
			t.Errorf("%s: %v", what, err)
		}
	}
	if ranges, err := admin.ListRanges(ctx, &adminpb.ListRangesRequest{}); !strings.Contains(ranges.String(), "/secret/a") {
		t.Errorf("root's ranges after an operator's calls: %v, %v", ranges, err)
	}
}

func TestNoNameOrPrefixMakesAnOperator(t *testing.T) {
	t.Parallel()
	n, ctx := startWithAuth(t, testcluster.Options{}), t.Context()
	for _, role := range []string{"operator", operatorKey} {
		must(t)(n.root.RoleAdd(ctx, role))
		must(t)(n.root.UserGrantRole(ctx, "u", role))
	}
	n.permit(clientv3.PermRead, "\x00", "\x00")
	n.permit(clientv3.PermRead, operatorKey, "i")
	if _, err := adminpb.NewAdminClient(n.as("u").ActiveConnection()).ClusterStatus(ctx, &adminpb.ClusterStatusRequest{}); status.Code(err) != codes.PermissionDenied {
		t.Error(err)
	}
}
