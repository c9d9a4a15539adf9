package integration

import (
	"fmt"
	"io"
	"io/fs"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/cmd/node"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/range/replica"
	"github.com/hawser-kv/hawser/tests/support/deadline"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

func (e *elastic) admin() adminpb.AdminClient {
	return adminpb.NewAdminClient(e.via.ActiveConnection())
}

func (e *elastic) rangeOf(key string) *rangepb.RangeDescriptor {
	return e.Nodes[0].Inside().Core().Router.Directory().Lookup([]byte(key))
}

// move moves a replica of the range that has a key, and waits until its old node has erased it.
func (e *elastic) move(key string, from, to *testcluster.Node) {
	e.t.Helper()
	req := &adminpb.MoveRangeRequest{RangeId: e.rangeOf(key).RangeId, FromNodeId: idOf(from), ToNodeId: idOf(to)}
	var progress *adminpb.JobProgress
	testcluster.Wait(e.t, func() string { return fmt.Sprint("a move: ", progress) }, func() bool {
		var err error
		progress, err = e.admin().MoveRange(e.t.Context(), req)
		must(e.t)(nil, err)
		req.Poll = true
		return progress.State == adminpb.JobProgress_STATE_DONE
	})
	core := from.Inside().Core()
	testcluster.Wait(e.t, func() string { return "the erasure of the old replica" }, func() bool {
		ids, err := replica.List(core.DB)
		must(e.t)(nil, err)
		return !slices.Contains(ids, req.RangeId) && core.Ranges.Eraser.Idle()
	})
}

// check runs `hawser range check` on all ranges.
func (e *elastic) check() (results []*adminpb.RangeCheck) {
	e.t.Helper()
	stream, err := e.admin().CheckRanges(e.t.Context(), &adminpb.CheckRangesRequest{})
	for err == nil {
		var resp *adminpb.CheckRangesResponse
		if resp, err = stream.Recv(); resp.GetResult() != nil {
			results = append(results, resp.Result)
		}
	}
	if err != io.EOF {
		e.t.Fatal(err)
	}
	return results
}

func (e *elastic) wantConsistent() {
	e.t.Helper()
	results := e.check()
	if len(results) == 0 || slices.ContainsFunc(results, func(r *adminpb.RangeCheck) bool { return r.Outcome != adminpb.RangeCheck_OUTCOME_CONSISTENT }) {
		e.t.Errorf("the check finds %v", results)
	}
}

// holderAndSpare returns a node with a replica of a key's range, and the node without one.
func (e *elastic) holderAndSpare(key string) (holder, spare *testcluster.Node) {
	for _, n := range e.Nodes {
		if e.rangeOf(key).ReplicaOn(idOf(n)) == nil {
			spare = n
		} else if holder == nil || n.Inside().Core().Ranges.Readers.LedIn(e.rangeOf(key).RangeId) != 0 {
			holder = n
		}
	}
	return holder, spare
}

func tableBytes(n *testcluster.Node) (total int64) {
	_ = filepath.WalkDir(n.Dir(), func(path string, d fs.DirEntry, err error) error { // files come and go
		if err == nil && (strings.HasSuffix(path, ".sst") || strings.HasSuffix(path, ".blob")) {
			if info, err := d.Info(); err == nil {
				total += info.Size()
			}
		}
		return nil
	})
	return total
}

func threeReplicas(c *config.Config) { c.Replicas = 3 }

// A range that is far larger than the cache moves off its leader's node and back. Clients of both
// nodes write and watch meanwhile.
func TestMoveUnderLoad(t *testing.T) {
	if testing.Short() {
		t.Skip("a long run")
	}
	t.Parallel()
	const keys, valueBytes = 600, 16 << 10
	e := startElastic(t, 4, testcluster.Options{Configure: threeReplicas, Tune: func(c *node.CoreConfig) { c.Engine.CacheBytes = 1 << 10 }})
	lease, err := e.via.Grant(t.Context(), 600)
	must(t)(nil, err)
	random := rand.NewChaCha8([32]byte{})
	var first int64
	for from := 0; from < keys; from += 50 {
		var puts []clientv3.Op
		for i := from; i < from+50; i++ {
			value := make([]byte, valueBytes)
			must(t)(random.Read(value))
			puts = append(puts, clientv3.OpPut(fmt.Sprintf("a%04d", i), string(value), clientv3.WithLease(lease.ID)))
		}
		resp, err := e.via.Txn(t.Context()).Then(puts...).Commit()
		if must(t)(nil, err); first == 0 {
			first = resp.Header.Revision
		}
	}
	wantAll := func(n *testcluster.Node) {
		t.Helper()
		c := n.Client()
		if resp, err := c.Get(t.Context(), "a", clientv3.WithPrefix(), clientv3.WithCountOnly()); err != nil || resp.Count != keys {
			t.Fatalf("count: %v, %v", resp, err)
		}
		events := c.Watch(t.Context(), "a", clientv3.WithPrefix(), clientv3.WithRev(first))
		for seen := 0; seen < keys; {
			resp := deadline.Receive(t, events)
			must(t)(nil, resp.Err())
			for _, ev := range resp.Events {
				if string(ev.Kv.Key) != fmt.Sprintf("a%04d", seen) || len(ev.Kv.Value) != valueBytes {
					t.Fatalf("event %d is of %s", seen, ev.Kv.Key)
				}
				seen++
			}
		}
	}
	holder, spare := e.holderAndSpare("a")
	finish := steadyLoad(t, holder)
	e.move("a", holder, spare)
	finish()
	testcluster.Wait(t, func() string { return fmt.Sprint("the old node to free ", tableBytes(holder), " bytes") }, func() bool {
		return tableBytes(holder) < keys*valueBytes/4
	})
	wantAll(holder)

	finish = steadyLoad(t, holder)
	e.move("a", spare, holder)
	e.wantConsistent()
	finish()
	wantAll(holder)
	wantAll(spare)
	must(t)(e.via.Revoke(t.Context(), lease.ID))
	if resp, err := holder.Client().Get(t.Context(), "a", clientv3.WithPrefix(), clientv3.WithCountOnly()); err != nil || resp.Count != 0 {
		t.Errorf("after the revoke: %v, %v", resp, err)
	}
}

func TestNodeThatWasDownErasesWhatHasMoved(t *testing.T) {
	if testing.Short() {
		t.Skip("a long run")
	}
	t.Parallel() // it mostly waits for an election timeout
	e := startElastic(t, 4, testcluster.Options{Configure: threeReplicas})
	writeEverywhere(t, e.via, "before")
	_, spare := e.holderAndSpare("k0")
	down := e.Nodes[slices.IndexFunc(e.Nodes, func(n *testcluster.Node) bool { return n != spare && n != e.Nodes[0] })]
	req := &adminpb.MoveRangeRequest{RangeId: e.rangeOf("k0").RangeId, FromNodeId: idOf(down), ToNodeId: idOf(spare)}
	down.Close()
	e.Nodes[0].Split("k1")
	testcluster.Wait(t, func() string { return "the move" }, func() bool {
		progress, err := e.admin().MoveRange(t.Context(), req)
		req.Poll = req.Poll || err == nil
		return err == nil && progress.State == adminpb.JobProgress_STATE_DONE
	})
	down.Restart()
	readers := down.Inside().Core().Ranges.Readers
	testcluster.Wait(t, func() string { return "the erasure, and a snapshot of the right half" }, func() bool {
		return readers.Known(req.RangeId) == nil && readers.Known(e.rangeOf("k1").RangeId) != nil
	})
	writeEverywhere(t, down.Client(), "after")
	e.wantConsistent()
}
