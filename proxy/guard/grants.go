package guard

import (
	"context"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proxy/router"
)

// A server can have a grant before it has the deletes that preceded it: on a follower, or while a
// replica lags. This file keeps the user from reading that older state (R16).

// Role is the cluster's part in following another one.
type Role interface {
	// IsPrimary reports whether the cluster accepts writes itself. Otherwise its keys may be older than its users.
	IsPrimary() bool
	// Expect gives a follower a moment to receive a revision.
	Expect(ctx context.Context, revision int64)
}

// Grants holds reads back until the server has reached their callers' grants. All fields are required.
type Grants struct {
	Guard  *Guard
	Router *router.Router
	Role   Role
}

// ErrGrantAhead rejects a read of a state from before the caller's newest grant.
var ErrGrantAhead = status.Error(codes.Unavailable, "hawser: this server has not caught up with the revision at which the user got its access")

// GrantedAt returns the revision of the caller's newest grant, or 0.
func (c *Caller) GrantedAt() int64 { return c.View.GrantedAt(c.User) }

// OldestReadable returns the lowest revision at which a read may be answered, and has the router wait
// for that as it does for an acknowledged write.
func (g Grants) OldestReadable(ctx context.Context, c *Caller, req *mvcc.Request) int64 {
	primary := g.Role.IsPrimary()
	if primary && !req.IsSerializable() || !req.IsReadOnly() {
		return 0
	}
	granted := c.GrantedAt()
	if granted == 0 {
		return 0
	}
	if g.Router.LocalRevision() < granted {
		g.Role.Expect(ctx, granted)
	}
	g.Router.Saw(min(granted, g.Router.LocalRevision()))
	return granted
}

// CheckStreamStart counts the keys of a RangeStream to learn their revision, which the stream tells
// only with its last chunk.
func (g Grants) CheckStreamStart(ctx context.Context, c *Caller, r *pb.RangeRequest) error {
	probe := &mvcc.Request{Range: &pb.RangeRequest{Key: r.Key, RangeEnd: r.RangeEnd, Serializable: r.Serializable, CountOnly: true}, Permit: g.Guard.Permit(c, false)}
	oldest := g.OldestReadable(ctx, c, probe)
	if oldest == 0 {
		return nil
	}
	res, share, err := g.Router.DoShared(ctx, probe, nil)
	if err != nil {
		return err
	}
	share.Release()
	if res.Range.Header.GetRevision() < oldest {
		return ErrGrantAhead
	}
	return nil
}

// CheckWatchStart rejects a watcher on a follower that has not reached the caller's grant. That of a
// tenant's first users needs no check, because it starts after the tenant's creation.
func (g Grants) CheckWatchStart(c *Caller, revision int64) error {
	if !g.Role.IsPrimary() && c.GrantedAt() > max(revision, c.Space.Tenant().GetCreated()) {
		return ErrGrantAhead
	}
	return nil
}
