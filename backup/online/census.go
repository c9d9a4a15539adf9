package online

import (
	"context"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/backup/dangling"
)

// takeCensus precedes a full backup. A tenant's user takes none: its keys may have leases of root, which it cannot list.
func (c Cluster) takeCensus(ctx context.Context) (dangling.Census, error) {
	if c.OfTenant {
		return dangling.Census{}, nil
	}
	ctx = ownCopy(ctx)
	now, err := call(ctx, c, pb.NewKVClient(c.Conn).Range, &pb.RangeRequest{Key: []byte{0}, CountOnly: true})
	if err != nil {
		return dangling.Census{}, err
	}
	list, err := call(ctx, c, pb.NewLeaseClient(c.Conn).LeaseLeases, &pb.LeaseLeasesRequest{})
	if err != nil {
		return dangling.Census{}, err
	}
	ids := make([]int64, len(list.Leases))
	for i, l := range list.Leases {
		ids[i] = l.GetID()
	}
	return dangling.NewCensus(now.GetHeader().GetRevision(), ids), nil
}
