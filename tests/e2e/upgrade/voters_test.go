package upgrade

import (
	"context"
	"fmt"
	"slices"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/tests/compat"
	"github.com/hawser-kv/hawser/tests/support/processes"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// A cluster of three with replicas=auto shrinks to one voter. Only former_voters tells it from one that has
// moved to another member. Release 0.7.0 applies the field, restarts with it, and rewrites its row.
func TestFormerVotersOutlastARollback(t *testing.T) {
	old, current := releasedBinary(t, version6Release.commit), compat.HawserBinary(t)
	r := startRolling(t, old, 3)
	survivor, sequencer, lost := r.Members[0], r.Members[1], r.Members[2]
	r.replace(sequencer, current)
	r.lead(sequencer)
	root := connect(t, "root", rootPassword, survivor.ClientURL())
	members, err := root.MemberList(t.Context())
	check(t, err)
	remove := func(gone *processes.Member) {
		t.Helper()
		id := members.Members[slices.IndexFunc(members.Members, func(m *pb.Member) bool { return m.Name == gone.Name })].ID
		ctx, cancel := context.WithTimeout(t.Context(), patience)
		defer cancel()
		must(t)(root.MemberRemove(ctx, id))
		gone.Kill() // Until it exits, it answers the load with "server stopped".
		r.load.progress()
	}
	lost.Kill()
	r.load.progress()
	remove(lost)

	r.replace(sequencer, old)
	r.replace(survivor, old)
	remove(sequencer)

	r.replace(survivor, current)
	r.load.verify(r.endpoints[:1])
	var status *adminpb.ClusterStatusResponse
	admin := adminpb.NewAdminClient(connect(t, "root", rootPassword, survivor.ClientURL()).ActiveConnection())
	testcluster.Wait(t, func() string { return fmt.Sprint("too few voters: ", status, err) }, func() bool {
		status, err = admin.ClusterStatus(t.Context(), &adminpb.ClusterStatusRequest{})
		return len(status.GetNodes()) == 1 && slices.ContainsFunc(status.Problems, func(p *adminpb.Problem) bool { return p.Kind == "too-few-voters" })
	})
}
