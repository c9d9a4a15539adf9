package proxy

import (
	"context"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proxy/standby"
)

// A server can have a grant before it has the deletes that preceded it: on a follower, or while a
// replica lags. This file keeps the user from reading that older state (R16).

var errGrantAhead = status.Error(codes.Unavailable, "hawser: this server has not caught up with the revision at which the user got its access")

// errSnapshotBeforeGrant has another code, because etcd's client retries a snapshot for ever on Unavailable.
var errSnapshotBeforeGrant = status.Error(codes.FailedPrecondition, status.Convert(errGrantAhead).Message())

// grantedAt returns the revision of the caller's newest grant, or 0.
func (c *caller) grantedAt() int64 { return c.view.GrantedAt(c.User) }

// oldestReadable returns the lowest revision at which a read may be answered, and has the router wait
// for that as it does for an acknowledged write.
func (s *kvServer) oldestReadable(ctx context.Context, c *caller, req *mvcc.Request) int64 {
	primary := s.Standby.State().Mode == standby.Primary
	if primary && !req.IsSerializable() || !req.IsReadOnly() {
		return 0
	}
	granted := c.grantedAt()
	if granted == 0 {
		return 0
	}
	if s.Router.LocalRevision() < granted {
		s.Standby.Expect(ctx, granted)
	}
	s.Router.Saw(min(granted, s.Router.LocalRevision()))
	return granted
}

// checkStreamStart counts the keys of a RangeStream to learn their revision, which the stream tells
// only with its last chunk.
func (s *kvServer) checkStreamStart(ctx context.Context, c *caller, r *pb.RangeRequest) error {
	probe := &mvcc.Request{Range: &pb.RangeRequest{Key: r.Key, RangeEnd: r.RangeEnd, Serializable: r.Serializable, CountOnly: true}, Permit: s.Guard.permit(c, false)}
	oldest := s.oldestReadable(ctx, c, probe)
	if oldest == 0 {
		return nil
	}
	res, share, err := s.Router.DoShared(ctx, probe, nil)
	if err != nil {
		return err
	}
	if share.Release(); res.Range.Header.GetRevision() < oldest {
		return errGrantAhead
	}
	return nil
}

// checkWatchStart rejects a watcher on a follower that has not reached the caller's grant. That of a
// tenant's first users needs no check, because it starts after the tenant's creation.
func checkWatchStart(gate *standby.Gate, c *caller, revision int64) error {
	if gate.State().Mode != standby.Primary && c.grantedAt() > max(revision, c.space.Tenant().GetCreated()) {
		return errGrantAhead
	}
	return nil
}
