package crash

import (
	"errors"
	"os"
	"slices"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/tests/compat"
	"github.com/hawser-kv/hawser/tests/support/processes"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// A range moves to a node that its leader cannot reach directly. Clients of every node put, list
// and watch meanwhile, and see no error.
func TestMoveWhileALinkIsCut(t *testing.T) {
	if os.Getenv("HAWSER_CRASH_FAULTS") == "" {
		t.Skip("it runs under make crash")
	}
	network, err := processes.NewNetwork(4)
	if errors.Is(err, processes.ErrNoNetwork) {
		t.Skip(err)
	}
	must(t, err)
	t.Cleanup(network.Close)
	c := processes.Run(t, processes.Options{
		Binary: compat.HawserBinary(t), Dir: testcluster.Dir(t), Network: network, Members: 4,
		Flags: []string{"--replicas=3", "--election-timeout=2000", "--heartbeat-interval=200"},
	})
	admin := adminpb.NewAdminClient(c.Client(t, c.Members[0]).ActiveConnection())
	var ids []uint64
	for _, m := range c.Members {
		st, err := pb.NewMaintenanceClient(c.Client(t, m).ActiveConnection()).Status(within(t), &pb.StatusRequest{})
		must(t, err)
		ids = append(ids, st.Header.MemberId)
	}
	w := loadEveryNode(t, c, []string{"/a"})
	for range 2 { // the second move returns to a node that has erased the range
		w.progress()
		var r *adminpb.RangeInfo
		await(t, "a leader", func() bool {
			list, err := admin.ListRanges(within(t), &adminpb.ListRangesRequest{})
			must(t, err)
			r = list.Ranges[0]
			return r.LeaderNodeId != 0 && len(r.Desc.Replicas) == 3
		})
		from := slices.Index(ids, r.LeaderNodeId)
		to := slices.IndexFunc(ids, func(id uint64) bool { return r.Desc.ReplicaOn(id) == nil })
		must(t, errors.Join(network.Cut(from, to), network.Cut(to, from)))
		req := &adminpb.MoveRangeRequest{RangeId: r.Desc.RangeId, FromNodeId: ids[from], ToNodeId: ids[to]}
		await(t, "the move", func() bool {
			progress, err := admin.MoveRange(within(t), req)
			req.Poll = req.Poll || err == nil
			return err == nil && progress.State == adminpb.JobProgress_STATE_DONE
		})
		w.progress()
		must(t, errors.Join(network.Heal(from, to), network.Heal(to, from)))
		t.Logf("the slowest request took %v", time.Duration(w.slowest.Swap(0)).Round(time.Millisecond))
	}
	w.finish()
}
