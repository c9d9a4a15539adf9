package node

import (
	"context"
	"errors"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/follow"
	"github.com/hawser-kv/hawser/follow/errkind"
	"github.com/hawser-kv/hawser/follow/ingest"
	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/placement/auth"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/proxy/router"
)

// followStatusTimeout is how long the status waits for a quorum.
const followStatusTimeout = 2 * time.Second

// followConfig needs the keyspace.
func (f *Frontend) followConfig() follow.Config {
	return follow.Config{
		Options: f.cfg.Follow, ClusterID: f.ClusterID, NodeID: f.NodeID, Cluster: f.Follow, Date: f.clock.Date, Logger: f.log,
		Leads:   f.leads,
		Changed: f.changedBetween,
		Dates:   f.revisionDates,
		Placement: func(t *background.Task) (*placementpb.PlacementStatus, error) {
			result, err := ingest.Repeat(t, func(done func(*placementpb.PlacementResult, error)) func() {
				return f.Client.Placement(&placementpb.PlacementRequest{Permit: placementpb.Unchecked}, done)
			})
			return result.GetStatus(), err
		},
		ClientURLs: func() (urls []string) {
			for _, n := range f.Members.List().GetNodes() {
				urls = append(urls, n.ClientUrls...)
			}
			return urls
		},
		Users: func() *auth.State { return f.Auth.View().State },
	}
}

func (f *Frontend) changedBetween(t *background.Task, after, through int64) (bool, error) {
	found := errors.New("found an event")
	err := background.AwaitErr(t, ingest.Timeout, func(done func(error)) func() {
		return f.Router.StartOpenKeyspace(t.Group().Exec, func(at router.Point, pieces []rangepb.Piece) error {
			if max(at.Compacted, f.highestFloor()) > after {
				return found // Only a writable cluster compacts there, and the events are gone.
			}
			return f.Keyspace.History.Changes(pieces, mvcc.Place{Revision: after + 1}, through, func(*mvcc.Event) error { return found })
		}, done)
	})
	if errors.Is(err, found) {
		return true, nil
	}
	return false, err
}

func startFollower(c *Core, g *background.Group) {
	cfg := c.followConfig()
	if cfg.Load.Space.Dir == "" {
		cfg.Load.Space = c.scratch.forWork()
	}
	follow.Start(g, cfg)
	c.Moves.Start(g, cfg.Options)
}

// FollowStatus returns the status as this node knows it. It does not block.
func (f *Frontend) FollowStatus() *adminpb.FollowStatus {
	return follow.StatusOf(f.Follow.State(), f.Router.LocalRevision(), f.clock.Now())
}

// followCalls implements admin.Follower. followcheck.go has the calls that survey the source.
type followCalls struct {
	*process
	// tenant, unless nil, names the follower.
	tenant *string
	// discard is that of adminpb.MoveRequest.
	discard bool
}

func (c followCalls) run(ctx context.Context, call func(*follow.Admin, *background.Task) (*adminpb.FollowStatus, error)) (result *adminpb.FollowStatus, err error) {
	limited, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(c.serving, cancel)()
	err = runTask(limited, func(t *background.Task) (err error) {
		admin := c.front.FollowAdmin
		if c.tenant != nil {
			if admin, err = c.front.Moves.Admin(t, *c.tenant); err != nil {
				return err
			}
		}
		result, err = call(admin, t)
		return err
	})
	switch {
	case err == nil:
		return result, nil
	case errors.Is(err, errkind.ErrInvalid):
		return nil, status.Error(codes.InvalidArgument, "hawser: "+err.Error())
	case errors.Is(err, errkind.ErrRefused):
		return nil, status.Error(codes.FailedPrecondition, "hawser: "+err.Error())
	case ctx.Err() != nil:
		return nil, ctx.Err()
	case limited.Err() != nil:
		return nil, router.ErrStopped
	case errors.Is(err, context.DeadlineExceeded):
		return nil, router.ErrTimeout
	}
	return nil, err
}

func (c followCalls) Start(ctx context.Context, r *adminpb.StartFollowingRequest) (*adminpb.FollowStatus, error) {
	return c.run(ctx, func(a *follow.Admin, t *background.Task) (*adminpb.FollowStatus, error) {
		return a.Start(t, c.withDiscard(r))
	})
}

// withDiscard adds the consent of the move's request to that of its start.
func (c followCalls) withDiscard(r *adminpb.StartFollowingRequest) *adminpb.StartFollowingRequest {
	r = proto.CloneOf(r)
	r.Discard = r.Discard || c.discard
	return r
}

func (c followCalls) Fence(ctx context.Context, r *adminpb.FenceRequest) (*adminpb.FollowStatus, error) {
	return c.run(ctx, func(a *follow.Admin, t *background.Task) (*adminpb.FollowStatus, error) { return a.Fence(t, r) })
}

func (c followCalls) Stop(ctx context.Context) (*adminpb.FollowStatus, error) {
	return c.run(ctx, func(a *follow.Admin, t *background.Task) (*adminpb.FollowStatus, error) { return a.Stop(t, c.discard) })
}

func (c followCalls) Status(ctx context.Context) (*adminpb.FollowStatus, error) {
	if c.tenant != nil {
		return c.run(ctx, (*follow.Admin).Status)
	}
	limited, cancel := context.WithTimeout(ctx, followStatusTimeout)
	defer cancel()
	result, err := c.run(limited, (*follow.Admin).Status)
	if err != nil {
		result = c.front.FollowStatus()
		result.Stale = true
	}
	return result, ctx.Err()
}
