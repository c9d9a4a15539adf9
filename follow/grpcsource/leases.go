package grpcsource

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/background"
	"github.com/hawser-kv/hawser/follow/ingest"
)

// ttlCalls is how many TTLs are asked for at once: 10,000 a second at a round trip of 50 ms.
const ttlCalls = 512

// Leases reads first, because etcd lists the leases of one member, which may lag.
func (s *source) Leases(t *background.Task) ([]int64, error) {
	return call(t, s.member, 2*callTimeout, func(ctx context.Context) ([]int64, error) {
		header, err := s.current(ctx)
		if err != nil {
			return nil, err
		}
		resp, err := pb.NewLeaseClient(s.conn).LeaseLeases(ctx, &pb.LeaseLeasesRequest{})
		if err != nil {
			return nil, err
		}
		if !s.hawser && resp.Header.GetMemberId() != header.GetMemberId() {
			return nil, errors.New("the endpoint spreads calls over several members; follow the members' own endpoints")
		}
		ids := make([]int64, len(resp.Leases))
		for i, l := range resp.Leases {
			ids[i] = l.ID
		}
		return ids, nil
	})
}

func (s *source) TTLs(t *background.Task, ids []int64) ([]ingest.Lease, error) {
	leases, client := make([]ingest.Lease, len(ids)), pb.NewLeaseClient(s.conn)
	var taken atomic.Int64
	var failure atomic.Pointer[error]
	var callers sync.WaitGroup
	for range min(len(ids), ttlCalls) {
		callers.Go(func() {
			for i := taken.Add(1) - 1; i < int64(len(ids)) && failure.Load() == nil; i = taken.Add(1) - 1 {
				resp, err := call(t, s.member, 2*callTimeout, func(ctx context.Context) (*pb.LeaseTimeToLiveResponse, error) {
					return client.LeaseTimeToLive(ctx, &pb.LeaseTimeToLiveRequest{ID: ids[i]})
				})
				if err != nil {
					failure.CompareAndSwap(nil, &err)
				}
				leases[i] = ingest.Lease{ID: ids[i], TTL: resp.GetGrantedTTL()}
			}
		})
	}
	callers.Wait()
	if err := failure.Load(); err != nil {
		return nil, *err
	}
	return slices.DeleteFunc(leases, func(l ingest.Lease) bool { return l.TTL <= 0 }), nil
}
