package testcluster

import (
	"context"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/hawser-kv/hawser/proto/adminpb"
)

// MoveLeaders has leaders of ranges transferred from node to node, one after the other, until
// the function that it returns is called, but once at least.
func MoveLeaders(tb testing.TB, nodes []*Node, seed uint64) (stop func()) {
	servers := make([]adminpb.AdminClient, len(nodes))
	for i, n := range nodes {
		servers[i] = adminpb.NewAdminClient(n.Client().ActiveConnection())
	}
	return MoveLeadersOf(tb, servers, seed)
}

// MoveLeadersOf is MoveLeaders for the servers of a cluster, wherever they run.
func MoveLeadersOf(tb testing.TB, servers []adminpb.AdminClient, seed uint64) (stop func()) {
	tb.Helper()
	nodes, err := servers[0].ListNodes(tb.Context(), &adminpb.ListNodesRequest{})
	if err != nil {
		tb.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	rng := rand.New(rand.NewPCG(seed, 0x1ead))
	var tried, moved atomic.Int64
	var moving sync.WaitGroup
	moving.Go(func() {
		for ctx.Err() == nil {
			server := servers[rng.IntN(len(servers))]
			info, err := server.ServerInfo(ctx, &adminpb.ServerInfoRequest{})
			if err != nil {
				continue // it restarts
			}
			tried.Add(1)
			// Ranges are numbered from 1 on.
			if _, err = server.TransferLeader(ctx, &adminpb.TransferLeaderRequest{
				RangeId: 1 + rng.Uint64N(max(info.Ranges, 1)), NodeId: nodes.Nodes[rng.IntN(len(nodes.Nodes))].NodeId,
			}); err == nil {
				moved.Add(1)
			}
		}
	})
	return func() {
		tb.Helper()
		defer moving.Wait()
		defer cancel()
		Wait(tb, func() string { return "a leader that has moved" }, func() bool { return moved.Load() > 0 || tb.Failed() })
		tb.Logf("%d of %d transfers of leaders", moved.Load(), tried.Load())
	}
}
