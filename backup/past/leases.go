package past

import (
	"context"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

const (
	// singleQueries leases are asked for one by one. For more, the list of all is cheaper.
	singleQueries = 32
	// maxKnownLeases bounds what is remembered for a user who may not list them.
	maxKnownLeases = 1 << 16
)

// liveLeases implements online.RewriteLeases. It grants nothing: a key whose lease has ended was meant to go.
type liveLeases struct {
	s     *Source
	known map[int64]bool
	// all is sorted. It is valid if listed is set.
	all            []int64
	listed, denied bool
}

func (l *liveLeases) Usable(ctx context.Context, id int64) (bool, error) {
	if live, ok := l.known[id]; ok {
		return live, nil
	}
	client := pb.NewLeaseClient(l.s.cfg.Conn)
	if len(l.known) >= singleQueries && !l.listed && !l.denied {
		list, err := call(ctx, l.s, client.LeaseLeases, new(pb.LeaseLeasesRequest))
		if l.denied = status.Code(err) == codes.PermissionDenied; err != nil && !l.denied {
			return false, err
		}
		for _, lease := range list.GetLeases() {
			l.all = append(l.all, lease.ID)
		}
		slices.Sort(l.all)
		l.listed = !l.denied
	}
	if l.listed {
		_, live := slices.BinarySearch(l.all, id)
		return live, nil
	}
	lease, err := call(ctx, l.s, client.LeaseTimeToLive, &pb.LeaseTimeToLiveRequest{ID: id})
	if err != nil {
		return false, err
	}
	if l.known == nil || len(l.known) == maxKnownLeases {
		l.known = map[int64]bool{}
	}
	l.known[id] = lease.GrantedTTL > 0 && lease.TTL >= 0
	return l.known[id], nil
}

func (l *liveLeases) Forget() { *l = liveLeases{s: l.s, denied: l.denied} }
