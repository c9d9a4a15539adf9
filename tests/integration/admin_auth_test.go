package integration

import (
	"context"
	"strings"
	"testing"

	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// The test follows the service's definition, so it covers calls that are added later.
func TestEveryUnaryAdminCallIsForRoot(t *testing.T) {
	t.Parallel()
	n := startWithAuth(t, testcluster.Options{})
	conn := n.Client().ActiveConnection()
	for want, ctx := range map[string]context.Context{"permission denied": withToken(t, n.as("u")), "user name is empty": t.Context()} {
		for _, method := range adminpb.Admin_ServiceDesc.Methods {
			err := conn.Invoke(ctx, "/"+adminpb.Admin_ServiceDesc.ServiceName+"/"+method.MethodName, &emptypb.Empty{}, &emptypb.Empty{})
			if err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("%s: %v, want %s", method.MethodName, err, want)
			}
		}
	}
	root, admin := withToken(t, n.root), adminpb.NewAdminClient(conn)
	must(t)(admin.SetSettings(root, &adminpb.SetSettingsRequest{Settings: &adminpb.ClusterSettings{Planner: new(false)}}))
	if st, err := admin.ClusterStatus(root, &adminpb.ClusterStatusRequest{}); err != nil || st.Jobs == nil || st.Settings.GetPlanner() {
		t.Errorf("status for root: %v, %v", st, err)
	}
}
