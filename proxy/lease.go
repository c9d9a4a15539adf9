package proxy

import (
	"cmp"
	"context"
	"errors"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/hawser-kv/hawser/internal/tenancy"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proxy/admission"
	"github.com/hawser-kv/hawser/proxy/audit"
	"github.com/hawser-kv/hawser/proxy/guard"
	"github.com/hawser-kv/hawser/proxy/router"
)

// maxLeaseTTL is the largest TTL that can be asked for, in seconds (etcd/L2).
const maxLeaseTTL = 9_000_000_000

// leaseServer answers the calls of the Lease service in this cluster, behind their gates.
type leaseServer struct {
	service
}

// LeaseGrant grants a lease (etcd/L1, etcd/L2).
func (s *leaseServer) LeaseGrant(ctx context.Context, r *pb.LeaseGrantRequest) (_ *pb.LeaseGrantResponse, err error) {
	leave, err := s.EnterCall(ctx, admission.Write)
	if err != nil {
		return nil, err
	}
	defer leave(&err)
	switch {
	case s.lacksSpace(ctx, 0):
		return nil, ToGRPC(cmp.Or(ctx.Err(), router.ErrNoSpace))
	case r.TTL > maxLeaseTTL:
		return nil, rpctypes.ErrGRPCLeaseTTLTooLarge
	}
	for {
		c, lease, err := s.Guard.NameLease(ctx, s.Router, r)
		if err != nil {
			return nil, ToGRPC(err)
		}
		ttl, revision, err := s.Router.GrantLease(ctx, c.User, lease.Owner, lease.Stored, r.TTL)
		foreign := errors.Is(err, router.ErrForeignLease)
		if foreign {
			s.Guard.CatchUp(ctx, s.Router)
		}
		switch {
		case r.ID == 0 && errors.Is(err, router.ErrLeaseExists), foreign && s.Guard.View() != c.View:
			continue
		case foreign:
			return nil, ToGRPC(s.Guard.Count(guard.ErrPermissionDenied))
		case errors.Is(err, router.ErrTooManyLeases):
			s.Limiter.CountRejection(admission.LimitLeases)
			return nil, ToGRPC(err)
		case err != nil:
			s.countFailed(err)
			return nil, ToGRPC(err)
		}
		s.Metrics.leaseTTLs.Observe(float64(ttl))
		return &pb.LeaseGrantResponse{Header: s.headerAt(revision), ID: lease.ID, TTL: ttl}, nil
	}
}

func (s *leaseServer) countFailed(err error) {
	if isFailedProposal(err) {
		s.Metrics.proposalsFailed.Inc()
	}
}

// runLease admits and runs a call of the Lease service that may read or delete keys. While it waits
// for an unavailable range, it is outside admission.
func (s *leaseServer) runLease(ctx context.Context, lane admission.Lane, run func(context.Context) error) error {
	return s.Router.Gated(ctx, lane == admission.Write, func(ctx context.Context) error {
		leave, err := s.EnterCall(ctx, lane)
		if err != nil {
			return err
		}
		defer leave(&err)
		err = run(ctx)
		return err
	})
}

// LeaseRevoke ends a lease (etcd/L3).
func (s *leaseServer) LeaseRevoke(ctx context.Context, r *pb.LeaseRevokeRequest) (*pb.LeaseRevokeResponse, error) {
	var revoked router.Revoked
	err := s.runLease(ctx, admission.Write, func(ctx context.Context) error {
		for {
			c, err := s.Guard.Authenticated(ctx)
			if err != nil {
				return err
			}
			id := c.Space.StoredLease(r.ID)
			check := s.Guard.RevokeCheck(c, id)
			err = s.Guard.MayRevoke(ctx, s.Router, &c, id)
			if err == nil {
				revoked, err = s.Router.RevokeLease(ctx, s.Guard.Permit(&c, true), id, check)
			}
			if !s.Guard.Again(ctx, &c, err) && !s.Guard.MissedLease(&c, err) {
				return err
			}
		}
	})
	if err != nil {
		s.countFailed(err)
		return nil, ToGRPC(err)
	}
	if revoked.DeletedKeys {
		audit.RevokedKeys(ctx)
	}
	return &pb.LeaseRevokeResponse{Header: s.headerAt(revoked.Revision)}, nil
}

// LeaseTimeToLive says how long a lease lives (etcd/L6). Root also learns the tenant that it records.
func (s *leaseServer) LeaseTimeToLive(ctx context.Context, r *pb.LeaseTimeToLiveRequest) (*pb.LeaseTimeToLiveResponse, error) {
	var l router.Lease
	err := s.runLease(ctx, admission.Read, func(ctx context.Context) error {
		for {
			c, err := s.Guard.Authenticated(ctx)
			if err != nil {
				return err
			}
			id := c.Space.StoredLease(r.ID)
			if err := c.MayName(id); err != nil {
				return s.Guard.Count(err)
			}
			if l, err = s.Router.GetLease(ctx, s.Guard.Permit(&c, true), id, r.Keys); err == nil {
				err = s.Guard.Count(c.MayInspect(id, l))
			}
			if s.Guard.Again(ctx, &c, err) || s.Guard.Moved(&c) || s.Guard.MissedLease(&c, err) {
				continue
			}
			l.Keys = c.Space.Keys(l.Keys)
			if c.View.Admin(c.User) != nil {
				l.Tenant = 0
			}
			if errors.Is(err, mvcc.ErrLeaseNotFound) {
				l, err = router.Lease{Remaining: -1}, nil
			}
			return err
		}
	})
	if err != nil {
		return nil, ToGRPC(err)
	}
	resp := &pb.LeaseTimeToLiveResponse{Header: s.headerAt(0), ID: r.ID, TTL: l.Remaining, GrantedTTL: l.Granted, Keys: l.Keys}
	return tenancy.WithLeaseOwner(resp, l.Tenant), nil
}

// LeaseLeases lists all leases (etcd/L7).
func (s *leaseServer) LeaseLeases(ctx context.Context, _ *pb.LeaseLeasesRequest) (*pb.LeaseLeasesResponse, error) {
	var ids []int64
	err := s.runLease(ctx, admission.Read, func(ctx context.Context) (err error) {
		listed, err := askOrLocal(ctx, s.Cluster, s.Router.ListLeases, func(ctx context.Context) (*placementpb.LeaseListed, error) {
			if listed := s.Storage.LocalLeases(); listed != nil {
				return listed, nil
			}
			return s.Router.ListLeases(ctx)
		})
		if err != nil {
			return err
		}
		ids, err = s.Guard.VisibleLeases(ctx, s.Router, listed)
		return err
	})
	if err != nil {
		return nil, ToGRPC(err)
	}
	statuses := make([]pb.LeaseStatus, len(ids))
	resp := &pb.LeaseLeasesResponse{Header: s.headerAt(0), Leases: make([]*pb.LeaseStatus, len(ids))}
	for i, id := range ids {
		statuses[i].ID = id
		resp.Leases[i] = &statuses[i]
	}
	return resp, nil
}

// renew renews a lease for root, for a user of its tenant, or for who may write all its keys.
func (s *leaseServer) renew(ctx context.Context, id int64) (_ *pb.LeaseKeepAliveResponse, err error) {
	// The header is of before the renewal: a client that sees the lease revoked at
	// a revision does not see it kept alive at a later one.
	resp := &pb.LeaseKeepAliveResponse{Header: s.headerAt(0), ID: id}
	c, err := s.Guard.Authenticated(ctx)
	if err != nil {
		return nil, err
	}
	stored := c.Space.StoredLease(id)
	if err = s.Guard.MayLease(ctx, s.Router, &c, stored, true); err == nil {
		resp.TTL, err = s.Router.KeepLeaseAlive(ctx, stored)
	}
	if s.Guard.MissedLease(&c, err) {
		return s.renew(ctx, id)
	}
	if err != nil && !errors.Is(err, mvcc.ErrLeaseNotFound) {
		return nil, err
	}
	if s.Guard.Moved(&c) {
		return nil, guard.ErrLeftTenant
	}
	return resp, s.Guard.CheckFence(ctx, &c)
}
