// Package past is the service behind `hawser history`, `changes` and `undo`. It tells how far back a caller can read,
// dates revisions, and lists the versions of a key.
//
// It must never show history that the caller could not read through etcd's API.
package past

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/internal/tenancy"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/proxy/admin"
	"github.com/hawser-kv/hawser/proxy/backupsource"
	"github.com/hawser-kv/hawser/proxy/guard"
	"github.com/hawser-kv/hawser/proxy/router"
)

// A page of versions ends at either bound. It is collected before it is sent, so a slow client holds no pin.
const (
	versionPageBytes = 2 << 20
	versionPageRows  = 4096
)

var (
	errPageFull      = errors.New("the page is full")
	errAccessChanged = status.Error(codes.Unavailable, "hawser: the user's access has changed during the call; try again")
)

// Cluster is what the sequencer knows of the past.
type Cluster interface {
	// RevisionTimes returns the encoded dates of the revisions from one on.
	RevisionTimes(ctx context.Context, first int64) ([]byte, error)
	// BackupState returns that of the scheduled backups.
	BackupState() *placementpb.BackupState
	// Now returns the cluster's date.
	Now() time.Time
}

// Server is the Past service for clients. All fields are required.
type Server struct {
	Dates
	ClusterID      uint64
	Guard          *guard.Guard
	Backups        backupsource.Source
	Members        admin.Members
	ClusterVersion admin.ClusterVersion
	Follower       admin.Follower
	// Range is that of the KV service.
	Range func(context.Context, *pb.RangeRequest) (*pb.RangeResponse, error)
	// Charge counts what a call has read against its caller's rate limits.
	Charge func(c *guard.Caller, rows, bytes int64)
}

// admit returns the caller, and the stored span of keys that it may read. It counts them first, so that the call
// passes the gates and limits of a read.
func (s *Server) admit(ctx context.Context, key, rangeEnd []byte) (c guard.Caller, span rangepb.Span, err error) {
	if _, err := s.Range(ctx, &pb.RangeRequest{Key: key, RangeEnd: rangeEnd, CountOnly: true}); err != nil {
		return c, span, err
	}
	if c, err = s.Guard.Who(ctx); err != nil {
		return c, span, err
	}
	stored := &mvcc.Request{Range: new(pb.RangeRequest)}
	stored.Range.Key, stored.Range.RangeEnd = c.Space.WatchInterval(key, rangeEnd)
	if err := s.Guard.Allow(&c, stored, true); err != nil {
		return c, span, err
	}
	if span = rangepb.SpanOf(stored.Range.Key, stored.Range.RangeEnd); span.IsEmpty() {
		return c, span, status.Error(codes.InvalidArgument, "hawser: range_end must be above key")
	}
	return c, span, nil
}

// oldest returns the lowest revisions at which the caller can read a span, and from which it can watch it.
func (s *Server) oldest(ctx context.Context, c *guard.Caller, span rangepb.Span, at router.Point) (state, change int64) {
	created := c.Space.Tenant().GetCreated()
	state = max(at.Compacted, created, 1)
	if floor := s.Guard.FloorsFor(ctx, c); floor != nil {
		state = max(state, min(floor(span.Start, span.End), at.Revision))
	}
	return state, max(state, created+1)
}

// checkAccessAt rejects what was read at a revision, unless the caller had access then and still has (R16).
func (s *Server) checkAccessAt(c *guard.Caller, revision int64) error {
	switch {
	case s.Guard.Outdated(c) || s.Guard.Moved(c):
		return errAccessChanged
	case revision < c.GrantedAt():
		return guard.ErrGrantAhead
	}
	return nil
}

// DescribePast implements adminpb.PastServer.
func (s *Server) DescribePast(ctx context.Context, r *adminpb.DescribePastRequest) (*adminpb.DescribePastResponse, error) {
	if r.WithoutKeys {
		return s.describeCluster(ctx, r.FirstDated)
	}
	c, span, err := s.admit(ctx, r.Key, r.RangeEnd)
	if err != nil {
		return nil, s.Status(err)
	}
	at, _, err := s.Backups.Keyspace.Resolve(ctx, span)
	if err = cmp.Or(err, s.checkAccessAt(&c, at.Revision)); err != nil {
		return nil, s.Status(err)
	}
	tenant := c.Space.Tenant()
	resp, err := s.Dates.DescribePast(ctx, &adminpb.DescribePastRequest{FirstDated: max(r.FirstDated, tenant.GetCreated())})
	if err != nil {
		return nil, err
	}
	resp.ClusterId, resp.Revision = s.ClusterID, at.Revision
	resp.OldestState, resp.OldestChange = s.oldest(ctx, &c, span, at)
	if tenant != nil {
		resp.ClusterId, resp.OfTenant = tenancy.DepartureClusterID(s.ClusterID, tenant), true
	} else {
		policy := s.Members.List().GetHeader().GetSettings().BackupPolicy()
		resp.ScheduledBackups = s.scheduledBackups(policy, at.Compacted, time.UnixMilli(resp.UnixMs))
		if c.View.Admin(c.User) == nil {
			resp.BackupUrl = policy.URL
		}
	}
	if r.Provenance {
		resp.Provenance, err = s.provenance(ctx, &c, span, at.Revision)
	}
	return resp, err
}

// describeCluster is DescribePast for root, without what needs a range to answer.
func (s *Server) describeCluster(ctx context.Context, firstDated int64) (*adminpb.DescribePastResponse, error) {
	revision, err := s.Backups.Keyspace.Router.Confirm(ctx, placementpb.Unchecked)
	if err != nil {
		return nil, s.Status(err)
	}
	c, err := s.Guard.Who(ctx)
	if err == nil {
		err = c.View.Admin(c.User)
	}
	if err != nil {
		return nil, s.Status(err)
	}
	resp, err := s.Dates.DescribePast(ctx, &adminpb.DescribePastRequest{FirstDated: firstDated})
	if err != nil {
		return nil, err
	}
	resp.ClusterId, resp.Revision = s.ClusterID, revision
	resp.BackupUrl = s.Members.List().GetHeader().GetSettings().BackupPolicy().URL
	return resp, nil
}

// provenance tells a caller whose audit records describe the changes of a span up to a revision.
func (s *Server) provenance(ctx context.Context, c *guard.Caller, span rangepb.Span, revision int64) (*adminpb.Provenance, error) {
	own := c.Space.Tenant()
	p := &adminpb.Provenance{ClusterId: s.ClusterID, Incarnation: s.ClusterVersion.Incarnation(), CallerPrefix: own.GetPrefix(), TenantPrefixes: map[string][]byte{}}
	if own != nil {
		p.TenantPrefixes[own.Name] = own.Prefix
	} else if c.View.Admin(c.User) == nil {
		for _, t := range c.View.Tenants().Overlapping(span.Start, span.End) {
			p.TenantPrefixes[t.Name] = t.Prefix
		}
	}
	following, err := s.Follower.Status(ctx)
	if following.GetSourceClusterId() != 0 {
		p.SourceClusterId, p.CopiedUpTo = following.SourceClusterId, revision
	} else if promotion := following.GetPromotion(); promotion.GetStep() == adminpb.FollowPromotion_STEP_DONE {
		p.SourceClusterId, p.CopiedUpTo = promotion.SourceClusterId, promotion.Revision
	}
	return p, s.Status(err)
}

// scheduledBackups returns nil if there are none. An error alone is no failure, since it may be that of a pruning.
func (s *Server) scheduledBackups(policy placementpb.BackupPolicy, compacted int64, now time.Time) *adminpb.ScheduledBackups {
	if policy.URL == "" {
		return nil
	}
	state := s.Cluster.BackupState().Of(policy.URL)
	return &adminpb.ScheduledBackups{
		Revision: state.GetRevision(), Failing: state.GetError() != "" && state.Age(now) > policy.Interval,
		DueUnixMs: state.GetSuccessUnixMs() + policy.PauseAfterCompaction(compacted > state.GetRevision()).Milliseconds(),
	}
}

// KeyVersions implements adminpb.PastServer.
func (s *Server) KeyVersions(ctx context.Context, r *adminpb.KeyVersionsRequest) (*adminpb.KeyVersionsResponse, error) {
	c, span, err := s.admit(ctx, r.Key, nil)
	if err != nil {
		return nil, s.Status(err)
	}
	if r.UpTo < 1 || r.Limit < 0 {
		return nil, status.Error(codes.InvalidArgument, "hawser: up_to must be above zero, and limit must not be negative")
	}
	source, resp := s.Backups, new(adminpb.KeyVersionsResponse)
	var newest int64
	at, pinned, err := source.Keyspace.Pin(ctx, source.LocalPin, span.Start, span.End, func(p *router.Point, pieces []rangepb.Piece) []rangepb.Piece {
		newest = p.Revision
		p.Compacted, resp.OldestChange = s.oldest(ctx, &c, span, *p)
		p.Revision = min(p.Revision, max(r.UpTo, p.Compacted))
		return pieces
	})
	if err != nil {
		return nil, s.Status(err)
	}
	var v mvcc.Version
	limit, size := min(cmp.Or(r.Limit, versionPageRows), versionPageRows), 0
	err = pinned.Each(func(key, row []byte) error {
		if err := v.DecodeRow(key, row); err != nil {
			return err
		}
		last := v.Revision <= at.Compacted // Only garbage follows.
		if c.Space.Version(&v) && v.Revision <= r.UpTo {
			resp.Versions = append(resp.Versions, keyVersionOf(&v, r.Values))
			size += len(v.Value)
		}
		resp.More = !last && (int64(len(resp.Versions)) == limit || size >= versionPageBytes)
		if last || resp.More {
			return errPageFull
		}
		return nil
	})
	if errors.Is(err, errPageFull) {
		err = nil
	}
	if err = cmp.Or(err, pinned.Close(), s.checkAccessAt(&c, newest)); err != nil {
		return nil, s.Status(err)
	}
	s.Charge(&c, int64(len(resp.Versions)), int64(size))
	return resp, nil
}

func keyVersionOf(v *mvcc.Version, withValue bool) *adminpb.KeyVersion {
	version := &adminpb.KeyVersion{Revision: v.Revision, Version: v.Number, Lease: v.Lease, ValueBytes: int64(len(v.Value))}
	if withValue {
		version.Value = bytes.Clone(v.Value)
	}
	return version
}
