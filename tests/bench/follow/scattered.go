package main

import (
	"context"
	"fmt"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/tests/bench/harness"
)

// measureScattered has a follower copy the revoke of a lease that holds every second key of the
// large store. No span covers those keys, so the revision names each one.
func measureScattered(ctx context.Context, o *options, record func(result)) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	s, err := startSource(ctx, o, 1)
	if err != nil {
		return err
	}
	defer s.Stop()
	leases := pb.NewLeaseClient(s.Conns[0])
	lease, err := leases.LeaseGrant(ctx, &pb.LeaseGrantRequest{TTL: 24 * 60 * 60})
	if err != nil {
		return err
	}
	err = fill(ctx, pb.NewKVClient(s.Conns[0]), o.LargeKeys, func(key int) *pb.RequestOp {
		op := harness.PutOp(fmt.Appendf(nil, "%050d", key), nil)
		if key%2 == 1 {
			op.GetRequestPut().Lease = lease.ID
		}
		return op
	})
	if err != nil {
		return err
	}
	f, err := startFollower(ctx, o, "--memory-limit-bytes", fmt.Sprint(o.MemoryLimitBytes))
	if err != nil {
		return err
	}
	defer f.Stop()
	if err := f.load(ctx, s); err != nil {
		return err
	}
	leased := o.LargeKeys / 2
	r, err := f.peakDuring("revoke-scattered", leased, func() error {
		// etcd may take longer than its request timeout, and then revokes all the same.
		if _, err := leases.LeaseRevoke(ctx, &pb.LeaseRevokeRequest{ID: lease.ID}); err != nil {
			fmt.Println("the source's revoke:", err)
		}
		if err := s.Await(ctx, s.Members...); err != nil {
			return err
		}
		return f.catchUp(ctx, s)
	})
	if err != nil {
		return err
	}
	left, err := pb.NewKVClient(f.Conns[0]).Range(ctx, &pb.RangeRequest{Key: []byte("0"), RangeEnd: []byte("1"), CountOnly: true, Serializable: true})
	if err != nil {
		return err
	}
	if want := int64(o.LargeKeys - leased); left.Count != want {
		return fmt.Errorf("the follower has %d keys after the revoke, want %d", left.Count, want)
	}
	record(r)
	return nil
}
