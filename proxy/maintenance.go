package proxy

import (
	"context"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"go.uber.org/zap"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proxy/router"
)

// maintenanceServer is etcd's Maintenance service. What describes the one Raft
// group of an etcd cluster describes the meta group here (etcd/S10), except
// that the indexes also count revisions.
type maintenanceServer struct {
	pb.UnsafeMaintenanceServer
	service
}

// Status describes this member (etcd/MA2). It needs no quorum.
func (s *maintenanceServer) Status(ctx context.Context, _ *pb.StatusRequest) (*pb.StatusResponse, error) {
	c, err := s.Guard.Known(ctx)
	if err != nil {
		return nil, ToGRPC(err)
	}
	size, inUse := s.Storage.Size()
	resp := &pb.StatusResponse{
		Version:        EtcdVersion,
		StorageVersion: StorageVersion,
		DbSize:         size,
		DbSizeInUse:    inUse,
		DbSizeQuota:    s.QuotaBytes,
		Leader:         s.Meta.Leader(),
		RaftTerm:       s.Meta.Term(),
		IsLearner:      s.Members.IsLearner(),
		DowngradeInfo:  &pb.DowngradeInfo{Enabled: false},
	}
	resp.Header = s.headerAt(0)
	// The Raft indexes include the revision, because restore procedures derive the size of a revision bump from them.
	var behind bool
	if resp.RaftIndex, resp.RaftAppliedIndex, behind = s.Storage.Status(ctx, resp.Header.Revision); behind {
		resp.Errors = append(resp.Errors, status.Convert(ErrCatchingUp).Message())
	}
	for _, amend := range s.addOns.Status {
		if err := amend(ctx, &c, resp); err != nil {
			return nil, err
		}
	}
	if resp.Leader == 0 {
		resp.Errors = append(resp.Errors, rpctypes.ErrorDesc(rpctypes.ErrGRPCNoLeader))
	}
	for _, a := range s.shownAlarms() {
		resp.Errors = append(resp.Errors, a.String())
	}
	return resp, nil
}

// HashKV hashes the keyspace at a revision (etcd/MA4).
func (s *maintenanceServer) HashKV(ctx context.Context, r *pb.HashKVRequest) (*pb.HashKVResponse, error) {
	if _, err := s.Guard.Admin(ctx); err != nil {
		return nil, ToGRPC(err)
	}
	defer observeSince(s.Metrics.hashSeconds, time.Now())
	h, err := s.hashKV(ctx, r.Revision)
	if h, err = s.preferCompactionHash(ctx, r.Revision, h, err); err != nil {
		return nil, ToGRPC(err)
	}
	return &pb.HashKVResponse{Header: s.headerAt(h.Revision), Hash: h.Hash, CompactRevision: h.Compacted, HashRevision: h.HashRevision}, nil
}

// hashKV needs no quorum.
func (s *maintenanceServer) hashKV(ctx context.Context, rev int64) (router.Hash, error) {
	return askOrLocal(ctx, s.Cluster,
		func(ctx context.Context) (router.Hash, error) {
			return s.Router.HashKV(ctx, placementpb.Unchecked, rev)
		},
		func(ctx context.Context) (router.Hash, error) { return s.Router.LocalHashKV(ctx, rev) })
}

// Hash hashes the keyspace at the current revision. etcd hashes its whole
// database file here, for debugging; ours has no such file to compare.
func (s *maintenanceServer) Hash(ctx context.Context, _ *pb.HashRequest) (*pb.HashResponse, error) {
	if _, err := s.Guard.Admin(ctx); err != nil {
		return nil, ToGRPC(err)
	}
	defer observeSince(s.Metrics.wholeHashSeconds, time.Now())
	h, err := s.hashKV(ctx, 0)
	if err != nil {
		return nil, ToGRPC(err)
	}
	return &pb.HashResponse{Header: s.headerAt(h.Revision), Hash: h.Hash}, nil
}

// Defragment compacts the engine's key space; unlike etcd's it stalls nobody.
// The response has no header (etcd/MA3).
func (s *maintenanceServer) Defragment(ctx context.Context, _ *pb.DefragmentRequest) (*pb.DefragmentResponse, error) {
	if _, err := s.Guard.Admin(ctx); err != nil {
		return nil, ToGRPC(err)
	}
	start := time.Now()
	s.Metrics.defragInflight.Inc()
	defer s.Metrics.defragInflight.Dec()
	defer observeSince(s.Metrics.defragSeconds, start)
	s.Logger.Info("starting defragment")
	if err := s.Storage.Defragment(ctx); err != nil {
		s.Logger.Warn("failed to defragment", zap.Error(err))
		return nil, ToGRPC(err)
	}
	s.Logger.Info("finished defragment", zap.Duration("took", time.Since(start)))
	return &pb.DefragmentResponse{}, nil
}

func observeSince(o prometheus.Observer, start time.Time) { o.Observe(time.Since(start).Seconds()) }

func (s *maintenanceServer) MoveLeader(ctx context.Context, r *pb.MoveLeaderRequest) (*pb.MoveLeaderResponse, error) {
	if _, err := s.Guard.Admin(ctx); err != nil {
		return nil, ToGRPC(err)
	}
	ctx, cancel := context.WithTimeout(ctx, s.RequestTimeout)
	defer cancel()
	if err := s.Meta.MoveLeader(ctx, r.TargetID); err != nil {
		s.Logger.Warn("failed to move the leader", zap.Stringer("to", placementpb.NodeID(r.TargetID)), zap.Error(err))
		return nil, ToGRPC(err)
	}
	return &pb.MoveLeaderResponse{}, nil
}

// errDowngrade answers every action of etcd's Downgrade call with what is possible instead.
var errDowngrade = status.Error(codes.Unimplemented, "hawser: the Downgrade call is not supported: to roll back, restart one member "+
	"at a time with a release that supports the cluster version, which 'hawser upgrade status' shows (see docs/upgrade.md)")

func (s *maintenanceServer) Downgrade(ctx context.Context, _ *pb.DowngradeRequest) (*pb.DowngradeResponse, error) {
	if _, err := s.Guard.Admin(ctx); err != nil {
		return nil, ToGRPC(err)
	}
	return nil, errDowngrade
}
