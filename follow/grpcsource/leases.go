package grpcsource

import (
	"context"
	"errors"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/follow/ingest"
	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/internal/tenancy"
)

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

// TTLs reads the granted TTLs, one call for each, and omits the leases that have ended.
func (s *source) TTLs(t *background.Task, ids []int64) ([]ingest.Lease, error) {
	leases, client := make([]ingest.Lease, len(ids)), pb.NewLeaseClient(s.conn)
	if err := inRounds(len(ids), time.Duration(s.roundTrip.Load()), func(i int) error {
		resp, err := send(t, s.member, 2*callTimeout, client.LeaseTimeToLive, &pb.LeaseTimeToLiveRequest{ID: ids[i]})
		leases[i] = ingest.Lease{ID: ids[i], TTL: resp.GetGrantedTTL(), Tenant: tenancy.LeaseIn(resp)}
		return err
	}); err != nil {
		return nil, err
	}
	return slices.DeleteFunc(leases, func(l ingest.Lease) bool { return l.TTL <= 0 }), nil
}
