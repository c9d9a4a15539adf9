package proxy

import (
	"cmp"
	"context"
	"errors"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/hawser-kv/hawser/internal/tenancy"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/followwire"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proxy/admission"
	"github.com/hawser-kv/hawser/proxy/audit"
	"github.com/hawser-kv/hawser/proxy/inspect"
	"github.com/hawser-kv/hawser/proxy/router"
	"github.com/hawser-kv/hawser/proxy/standby"
	"github.com/hawser-kv/hawser/proxy/tenant"
)

// maxLeaseTTL is the largest TTL that can be asked for, in seconds (etcd/L2).
const maxLeaseTTL = 9_000_000_000

// leaseServer is etcd's Lease service.
type leaseServer struct {
	pb.UnsafeLeaseServer
	service
	renewals  renewals
	listTurns tenantTurns
}

// LeaseGrant grants a lease (etcd/L1, etcd/L2).
func (s *leaseServer) LeaseGrant(ctx context.Context, r *pb.LeaseGrantRequest) (_ *pb.LeaseGrantResponse, err error) {
	leave, err := s.gate.enterLease(ctx, admission.Write)
	if err != nil {
		return nil, err
	}
	defer leave(&err)
	switch {
	case s.lacksSpace(ctx, 0):
		return nil, toGRPC(cmp.Or(ctx.Err(), router.ErrNoSpace))
	case r.TTL > maxLeaseTTL:
		return nil, rpctypes.ErrGRPCLeaseTTLTooLarge
	}
	for {
		c, err := s.Guard.authenticated(ctx)
		if err != nil {
			return nil, toGRPC(err)
		}
		if tenancy.Fenced(c.space.Tenant()) {
			return nil, followwire.ErrFenced
		}
		id, chosen := r.ID, r.ID == 0
		if chosen {
			id = c.newLeaseID()
		} else if t := c.space.Tenant(); t != nil && !tenant.IsLeaseID(id) && len(t.LeaseSecret) == 0 {
			if err := s.Guard.addLeaseSecret(ctx, s.Router, &c); err != nil {
				return nil, toGRPC(err)
			}
			continue
		}
		stored, record := c.space.StoredLease(id), tenancy.LeaseIn(r) // root names the tenant in a restore
		if t := c.space.Tenant(); t != nil {
			record = tenancy.LeaseOwnerToRecord(t, stored)
		}
		ttl, revision, err := s.Router.GrantLease(ctx, c.User, record, stored, r.TTL)
		foreign := errors.Is(err, router.ErrForeignLease)
		if foreign {
			s.Guard.catchUp(ctx, s.Router)
		}
		switch {
		case chosen && errors.Is(err, router.ErrLeaseExists), foreign && s.Guard.auth.View() != c.view:
			continue
		case foreign:
			return nil, toGRPC(s.Guard.count(errPermissionDenied))
		case errors.Is(err, router.ErrTooManyLeases):
			s.Limiter.CountRejection(admission.LimitLeases)
			return nil, toGRPC(err)
		case err != nil:
			s.countFailed(err)
			return nil, toGRPC(err)
		}
		s.Metrics.leaseTTLs.Observe(float64(ttl))
		return &pb.LeaseGrantResponse{Header: s.headerAt(revision), ID: id, TTL: ttl}, nil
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
		leave, err := s.gate.enterLease(ctx, lane)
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
			c, err := s.Guard.authenticated(ctx)
			if err != nil {
				return err
			}
			id := c.space.StoredLease(r.ID)
			var check func(keys [][]byte) error // without one, another node can run the revoke
			if !c.inOwnBlock(id) && c.view.Enabled() && c.view.Admin(c.User) != nil {
				check = func(keys [][]byte) error { return s.Guard.count(c.mayAll(keys, true)) }
			}
			if err = s.Guard.mayRevoke(ctx, s.Router, &c, id); err == nil {
				revoked, err = s.Router.RevokeLease(ctx, s.Guard.permit(&c, true), id, check)
			}
			if !s.Guard.again(ctx, &c, err) && !s.Guard.missedLease(&c, err) {
				return err
			}
		}
	})
	if err != nil {
		s.countFailed(err)
		return nil, toGRPC(err)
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
			c, err := s.Guard.authenticated(ctx)
			if err != nil {
				return err
			}
			id := c.space.StoredLease(r.ID)
			if err := c.mayName(id); err != nil {
				return s.Guard.count(err)
			}
			if l, err = s.Router.GetLease(ctx, s.Guard.permit(&c, true), id, r.Keys); err == nil {
				err = s.Guard.count(cmp.Or(c.mayUse(id, l), c.mayAll(l.Keys, false)))
			}
			if s.Guard.again(ctx, &c, err) || s.Guard.moved(&c) || s.Guard.missedLease(&c, err) {
				continue
			}
			if l.Keys = c.space.Keys(l.Keys); c.view.Admin(c.User) != nil {
				l.Tenant = 0
			}
			if errors.Is(err, mvcc.ErrLeaseNotFound) {
				l, err = router.Lease{Remaining: -1}, nil
			}
			return err
		}
	})
	if err != nil {
		return nil, toGRPC(err)
	}
	resp := &pb.LeaseTimeToLiveResponse{Header: s.headerAt(0), ID: r.ID, TTL: l.Remaining, GrantedTTL: l.Granted, Keys: l.Keys}
	return tenancy.WithLeaseOwner(resp, l.Tenant), nil
}

// listFor returns the leases as the caller sees them, without those of other tenants. A caller who is
// neither root nor a tenant's user must be allowed to read the keys of all the rest.
func (s *leaseServer) listFor(ctx context.Context, listed *placementpb.LeaseListed) ([]int64, error) {
	c, err := s.Guard.authenticated(ctx)
	if err != nil {
		return nil, err
	}
	ids, space := tenancy.SelectLeases(listed, c.sees), c.space
	for i, id := range ids {
		if space.ID() != 0 {
			ids[i] = space.Lease(id)
		} else if err := s.Guard.mayLease(ctx, s.Router, &c, id, false); err != nil {
			return nil, err
		}
	}
	return ids, nil
}

// LeaseLeases lists all leases (etcd/L7). The sequencer sorts all of the cluster's for that, so a tenant
// asks for one list at a time.
func (s *leaseServer) LeaseLeases(ctx context.Context, _ *pb.LeaseLeasesRequest) (*pb.LeaseLeasesResponse, error) {
	if c, _ := s.Guard.who(ctx); c.space.ID() != 0 { // listFor reports a bad token
		end, err := s.listTurns.take(ctx, c.space.ID())
		if err != nil {
			return nil, toGRPC(err)
		}
		defer end()
	}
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
		ids, err = s.listFor(ctx, listed)
		return err
	})
	if err != nil {
		return nil, toGRPC(err)
	}
	statuses := make([]pb.LeaseStatus, len(ids))
	resp := &pb.LeaseLeasesResponse{Header: s.headerAt(0), Leases: make([]*pb.LeaseStatus, len(ids))}
	for i, id := range ids {
		statuses[i].ID = id
		resp.Leases[i] = &statuses[i]
	}
	return resp, nil
}

// LeaseKeepAlive renews the leases that the client names, and answers in their order
// (etcd/L4).
func (s *leaseServer) LeaseKeepAlive(stream pb.Lease_LeaseKeepAliveServer) error {
	var renewing inFlight // The check of permissions reads a lease's keys.
	defer renewing.close()
	ctx, cancel := context.WithCancel(s.Guard.beginStream(stream.Context()))
	defer cancel()
	return s.renewals.serve(ctx, s.Guard.client(ctx).Principal, stream, func(id int64) (resp *pb.LeaseKeepAliveResponse, err error) {
		if !renewing.enter() {
			return nil, rpctypes.ErrGRPCStopped
		}
		defer renewing.leave()
		err = s.Standby.Renew(ctx, func(ctx context.Context, source *standby.Source) (err error) {
			if forwarded := s.Guard.moves.Any(); forwarded {
				if resp, forwarded, err = s.forward.moveRenewal(ctx, id); forwarded {
					return err
				}
			}
			if source == nil {
				resp, err = s.renew(ctx, id)
			} else {
				resp, err = s.forward.keepAlive(ctx, source, id)
			}
			return err
		})
		if err != nil {
			return nil, toResumable(ctx, err)
		}
		s.sampleCall(ctx, inspect.Cost{})
		return resp, nil
	})
}

// renew renews a lease for root, for a user of its tenant, or for who may write all its keys.
func (s *leaseServer) renew(ctx context.Context, id int64) (_ *pb.LeaseKeepAliveResponse, err error) {
	// The header is of before the renewal: a client that sees the lease revoked at
	// a revision does not see it kept alive at a later one.
	resp := &pb.LeaseKeepAliveResponse{Header: s.headerAt(0), ID: id}
	c, err := s.Guard.authenticated(ctx)
	if err != nil {
		return nil, err
	}
	stored := c.space.StoredLease(id)
	if err = s.Guard.mayLease(ctx, s.Router, &c, stored, true); err == nil {
		resp.TTL, err = s.Router.KeepLeaseAlive(ctx, stored)
	}
	if s.Guard.missedLease(&c, err) {
		return s.renew(ctx, id)
	}
	if err != nil && !errors.Is(err, mvcc.ErrLeaseNotFound) {
		return nil, err
	}
	if s.Guard.moved(&c) {
		return nil, errLeftTenant
	}
	return resp, s.Guard.checkFence(ctx, &c)
}
