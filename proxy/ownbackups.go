package proxy

import (
	"context"
	"errors"
	"math"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"github.com/hawser-kv/hawser/internal/inprocess"
	"github.com/hawser-kv/hawser/internal/tenancy"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proxy/admin"
	"github.com/hawser-kv/hawser/proxy/backupsource"
	"github.com/hawser-kv/hawser/proxy/origin"
	"github.com/hawser-kv/hawser/proxy/router"
)

// WithOwnBackups calls use with an in-process connection for the node's scheduled backups. It serves
// the calls that `hawser backup create` makes, with the same pacing, and needs no login. Unlike a
// client's, its increments may read the compacted history that the nodes hold back for them.
func (s *Server) WithOwnBackups(use func(grpc.ClientConnInterface) error) error {
	cfg := s.adminConfig()
	cfg.Access, cfg.Draining = trusted{cfg.Access}, nil
	cfg.Backups = func(context.Context) (admin.Backups, uint64, error) {
		return backupsource.Cluster{Source: s.cfg.Backups, Admission: s.cfg.Admission, ReadsHeld: true}, 0, nil
	}
	own, err := serveOwn(origin.Internal, inprocess.Server{Codec: uncountedCodec(s.cfg.Router.Responses()), MaxRequestBytes: math.MaxInt32}, func(on grpc.ServiceRegistrar) {
		adminpb.RegisterAdminServer(on, admin.New(cfg))
		adminpb.RegisterHoldsServer(on, backupsource.Holds{Access: cfg.Access, Source: s.cfg.Backups})
		adminpb.RegisterPastServer(on, s.cfg.revisionDates())
		pb.RegisterKVServer(on, ownReads{router: s.cfg.Router})
		pb.RegisterLeaseServer(on, ownReads{router: s.cfg.Router})
	})
	if err != nil {
		return err
	}
	defer own.stop()
	return use(own.conn)
}

// trusted admits the reads of every caller. Changes still need root.
type trusted struct{ admin.Access }

func (trusted) CheckRoot(context.Context) error { return nil }

// ownReads serves the reads that a backup needs besides its stream.
type ownReads struct {
	pb.UnimplementedKVServer
	pb.UnimplementedLeaseServer
	router *router.Router
}

func (o ownReads) Range(ctx context.Context, r *pb.RangeRequest) (*pb.RangeResponse, error) {
	resp, err := o.router.Range(ctx, placementpb.Unchecked, r)
	return resp, ToGRPC(err)
}

func (o ownReads) LeaseLeases(ctx context.Context, _ *pb.LeaseLeasesRequest) (*pb.LeaseLeasesResponse, error) {
	listed, err := o.router.ListLeases(ctx)
	ids := listed.GetLeases()
	resp := &pb.LeaseLeasesResponse{Leases: make([]*pb.LeaseStatus, len(ids))}
	for i, id := range ids {
		resp.Leases[i] = &pb.LeaseStatus{ID: id}
	}
	return resp, ToGRPC(err)
}

func (o ownReads) LeaseTimeToLive(ctx context.Context, r *pb.LeaseTimeToLiveRequest) (*pb.LeaseTimeToLiveResponse, error) {
	lease, err := o.router.GetLease(ctx, placementpb.Unchecked, r.ID, false)
	if errors.Is(err, mvcc.ErrLeaseNotFound) {
		err = nil
	}
	return tenancy.WithLeaseOwner(&pb.LeaseTimeToLiveResponse{ID: r.ID, GrantedTTL: lease.Granted}, lease.Tenant), ToGRPC(err)
}
