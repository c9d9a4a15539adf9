package main

import (
	"math"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/internal/invariants"
	"github.com/hawser-kv/hawser/tests/bench/harness"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// TestAllocationBudget bounds the allocations of a lone request to one node, with those of its client.
// Background work only adds to them, so the lowest of many short runs does not depend on the machine's load.
func TestAllocationBudget(t *testing.T) {
	if testcluster.RaceDetector || invariants.Enabled {
		t.Skip("this build allocates for its checks")
	}
	conn := testcluster.Start(t, testcluster.Options{}).Client().ActiveConnection()
	kv := pb.NewKVClient(conn)
	ctx, key, value := t.Context(), harness.Key(0), make([]byte, 256)
	var revision int64
	for _, tc := range []struct {
		name    string
		budget  float64
		request func() error
	}{
		{"put", 261, func() error {
			resp, err := kv.Put(ctx, &pb.PutRequest{Key: key, Value: value})
			revision = resp.GetHeader().GetRevision()
			return err
		}},
		{"guarded put", 290, func() error {
			resp, err := kv.Txn(ctx, harness.GuardedPut(key, value, revision))
			if revision = resp.GetHeader().GetRevision(); err == nil && !resp.Succeeded {
				t.Fatal("the compare failed")
			}
			return err
		}},
		{"get", 199, func() error {
			_, err := harness.Get(ctx, conn, key)
			return err
		}},
	} {
		lowest := math.Inf(1)
		for range 40 {
			lowest = min(lowest, testing.AllocsPerRun(4, func() {
				if err := tc.request(); err != nil {
					t.Fatal(err)
				}
			}))
		}
		t.Logf("a %s makes %v allocations", tc.name, lowest)
		if lowest > tc.budget {
			t.Errorf("a %s makes %v allocations, and its budget is %v", tc.name, lowest, tc.budget)
		}
	}
}
