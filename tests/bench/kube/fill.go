package kube

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"github.com/hawser-kv/hawser/tests/bench/harness"
)

const fillers = 16

// fill stores the population, a deployment per transaction and in random order. It returns the
// bytes of its keys and values.
func fill(ctx context.Context, conns []*grpc.ClientConn, p *population, seed uint64) (int64, error) {
	var batches [][]record
	for _, records := range [][]record{p.pods, p.nodes, p.leases} {
		batches = slices.AppendSeq(batches, slices.Chunk(records, podsPerDeployment))
	}
	rand.New(rand.NewPCG(seed, 1)).Shuffle(len(batches), func(i, j int) { batches[i], batches[j] = batches[j], batches[i] })
	var total atomic.Int64
	var buffers [fillers][podsPerDeployment][]byte
	err := harness.Each(ctx, fillers, len(batches), func(ctx context.Context, filler, i int) error {
		batch, values := batches[i], &buffers[filler]
		req := &pb.TxnRequest{Failure: []*pb.RequestOp{harness.GetOp(p.key(&batch[0]))}}
		for j := range batch {
			key := p.key(&batch[j])
			values[j] = p.value(values[j], &batch[j])
			req.Compare, req.Success = append(req.Compare, unchanged(key, 0)), append(req.Success, put(key, values[j], 0))
			total.Add(int64(len(key) + len(values[j])))
		}
		revision, err := create(ctx, conns[filler%len(conns)], req)
		if err != nil {
			return fmt.Errorf("fill: %w", err)
		}
		for j := range batch {
			batch[j].stored = version{revision, checksum(values[j])}
		}
		if done := i + 1; done%10_000 == 0 {
			harness.Say("filled %d%%", 100*done/len(batches))
		}
		return nil
	})
	return total.Load(), err
}

// create returns the revision at which a batch was stored. It retries, because filling saturates
// the servers.
func create(ctx context.Context, conn *grpc.ClientConn, req *pb.TxnRequest) (int64, error) {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	for retried := false; ; retried = true {
		resp, err := pb.NewKVClient(conn).Txn(ctx, req)
		switch {
		case err != nil:
			if harness.Pause(ctx, time.Second) != nil {
				return 0, err
			}
			harness.Say("retrying a write of the fill: %v", err)
		case resp.Succeeded:
			return resp.Header.Revision, nil
		case retried:
			return found(resp).revision, nil
		default:
			return 0, fmt.Errorf("%w: %s exists already", errWrongResult, req.Compare[0].Key)
		}
	}
}
