package backup

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/hawser-kv/hawser/backup/archive"
	"github.com/hawser-kv/hawser/backup/online"
	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// awaitJob starts a job and polls it until it has ended.
func awaitJob(ask func(poll bool) (*adminpb.JobProgress, error)) error {
	tick := time.NewTicker(10 * time.Millisecond)
	defer tick.Stop()
	for poll := false; ; poll = true {
		switch progress, err := ask(poll); {
		case err != nil || progress.State == adminpb.JobProgress_STATE_DONE:
			return err
		case progress.State != adminpb.JobProgress_STATE_RUNNING:
			return errors.New(progress.String())
		}
		<-tick.C
	}
}

// moveRange moves the oldest replica of a range, chosen by round, to a node that has none.
func moveRange(ctx context.Context, c *clientv3.Client, round int) error {
	admin := adminpb.NewAdminClient(c.ActiveConnection())
	list, err := admin.ListRanges(ctx, &adminpb.ListRangesRequest{})
	if err != nil {
		return err
	}
	d := list.Ranges[round%len(list.Ranges)].Desc
	for node := range list.Nodes {
		if !slices.ContainsFunc(d.Replicas, func(r *rangepb.Replica) bool { return r.NodeId == node }) {
			return awaitJob(func(poll bool) (*adminpb.JobProgress, error) {
				return admin.MoveRange(ctx, &adminpb.MoveRangeRequest{RangeId: d.RangeId, FromNodeId: d.Replicas[0].NodeId, ToNodeId: node, Poll: poll})
			})
		}
	}
	return errors.New("every node has a replica")
}

// mergeFirstRanges merges the first two ranges, if there are two.
func mergeFirstRanges(ctx context.Context, c *clientv3.Client) error {
	admin := adminpb.NewAdminClient(c.ActiveConnection())
	list, err := admin.ListRanges(ctx, &adminpb.ListRangesRequest{})
	if err != nil || len(list.Ranges) < 2 {
		return err
	}
	return awaitJob(func(poll bool) (*adminpb.JobProgress, error) {
		return admin.MergeRange(ctx, &adminpb.MergeRangeRequest{RangeId: list.Ranges[0].Desc.RangeId, RightRangeId: list.Ranges[1].Desc.RangeId, Poll: poll})
	})
}

// With one replica, each move takes the data away from the node that was being read.
func TestSnapshotsAndBackupsWhileRangesMoveAndMerge(t *testing.T) {
	if testing.Short() {
		t.Skip("make test-long runs it")
	}
	t.Parallel() // It mostly waits for moves.
	cluster := startCluster(t, 3, testcluster.Options{
		Splits: []string{account(10), account(20)}, Configure: func(c *config.Config) { c.Replicas = 1 },
	})
	c := cluster.Nodes[0].Client()
	var moves, merges atomic.Int64
	_, stopLoad := transferLoad(t, c, func(ctx context.Context, round int) {
		if moveRange(ctx, c, round) == nil {
			moves.Add(1)
		}
		if mergeFirstRanges(ctx, c) == nil {
			merges.Add(1)
		}
	})
	followed, clients := t.TempDir(), []*clientv3.Client{c, cluster.Nodes[1].Client(), cluster.Nodes[2].Client()}
	proxy := testcluster.StartProxy(t, testcluster.Options{}, cluster.PeerURL(0))
	wait, stop := testFollow(t, followed, connectTo(t, proxy.ClientAddr()))
	var snapshots []string
	dirs := []string{followed}
	testcluster.Wait(t, func() string { return "ranges to move and merge" }, func() bool {
		i, dir := len(snapshots)%len(clients), t.TempDir()
		create(t, dir, cluster.Nodes[i], online.First)
		snapshots, dirs = append(snapshots, save(t, clients[i])), append(dirs, dir)
		return moves.Load() >= 1 && merges.Load() >= 1 && len(snapshots) >= len(clients)
	})
	stopLoad()
	last := must(c.Put(t.Context(), "last", ""))(t).Header.Revision
	wait(last)
	if reasons := stop(); slices.ContainsFunc(reasons[1:], func(r online.Reason) bool { return r != "" }) {
		t.Errorf("more than one full backup: %q", reasons)
	}
	// A restore rejects a history with a gap. The followed backup and the last snapshot are started too.
	step := max(len(snapshots)/4, 1)
	for i := 0; i < len(snapshots); i += step {
		fromSnapshot, fromBackup := newHawser(t, 1, 0), newHawser(t, 1, 0)
		if a, b := fromSnapshot.restore(snapshots[i], 0), fromBackup.restorePoint(find(t, dirs[i], archive.Selector{})); a.Keys != accounts || b.Keys < accounts {
			t.Errorf("copy %d has %d and %d keys", i, a.Keys, b.Keys)
		}
		if i == 0 {
			wantTotals(t, fromBackup)
		} else if i+step >= len(snapshots) {
			wantTotals(t, fromSnapshot)
		}
	}
}
