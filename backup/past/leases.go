package past

import (
	"context"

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
	s *Source
	// known has every live lease if listed is set.
	known          map[int64]bool
	listed, denied bool
}

func (l *liveLeases) Usable(ctx context.Context, id int64) (bool, error) {
	if live, ok := l.known[id]; ok || l.listed {
		return live, nil
	}
	client := pb.NewLeaseClient(l.s.cfg.Conn)
	if len(l.known) >= singleQueries && !l.denied {
		list, err := call(ctx, l.s, client.LeaseLeases, new(pb.LeaseLeasesRequest))
		for _, lease := range list.GetLeases() {
			if _, asked := l.known[lease.ID]; !asked {
				l.known[lease.ID] = true
			}
		}
		if l.listed, l.denied = err == nil, status.Code(err) == codes.PermissionDenied; !l.denied {
			return l.known[id], err
		}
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
