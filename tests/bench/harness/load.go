package harness

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// Together runs n tasks at once. The first error cancels the others and is returned.
func Together(ctx context.Context, n int, task func(ctx context.Context, i int) error) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	var tasks sync.WaitGroup
	for i := range n {
		tasks.Go(func() {
			if err := task(ctx, i); err != nil {
				cancel(err)
			}
		})
	}
	tasks.Wait()
	return context.Cause(ctx)
}

// Each calls do for every i below total, from a number of clients that each have one call in
// flight. The first error ends it.
func Each(ctx context.Context, clients, total int, do func(ctx context.Context, client, i int) error) error {
	var next atomic.Int64
	return Together(ctx, clients, func(ctx context.Context, client int) error {
		for i := int(next.Add(1)) - 1; i < total && ctx.Err() == nil; i = int(next.Add(1)) - 1 {
			if err := do(ctx, client, i); err != nil {
				return err
			}
		}
		return nil
	})
}

// AtRate starts calls on a schedule until ctx ends, whether or not earlier ones have returned, and
// then waits for them.
func AtRate(ctx context.Context, perSecond int, do func(i int, due time.Time)) {
	var calls sync.WaitGroup
	defer calls.Wait()
	for i, begin := 0, time.Now(); ; i++ {
		due := begin.Add(time.Duration(i) * time.Second / time.Duration(perSecond))
		if Pause(ctx, time.Until(due)) != nil {
			return
		}
		calls.Go(func() { do(i, due) })
	}
}

// Pause waits for a duration, and returns the cause if ctx has ended.
func Pause(ctx context.Context, d time.Duration) error {
	if d > 0 {
		select {
		case <-time.After(d):
		case <-ctx.Done():
		}
	}
	return context.Cause(ctx)
}

// PutOp is a put in a transaction.
func PutOp(key, value []byte) *pb.RequestOp {
	return &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: key, Value: value}}}
}

// GetOp is a get in a transaction.
func GetOp(key []byte) *pb.RequestOp {
	return &pb.RequestOp{Request: &pb.RequestOp_RequestRange{RequestRange: &pb.RangeRequest{Key: key}}}
}

// GuardedPut is a Kubernetes update: it puts a key that has a mod revision, and otherwise gets it.
func GuardedPut(key, value []byte, revision int64) *pb.TxnRequest {
	return &pb.TxnRequest{
		Compare: []*pb.Compare{{Key: key, Target: pb.Compare_MOD, TargetUnion: &pb.Compare_ModRevision{ModRevision: revision}}},
		Success: []*pb.RequestOp{PutOp(key, value)},
		Failure: []*pb.RequestOp{GetOp(key)},
	}
}
