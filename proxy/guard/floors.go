package guard

import (
	"context"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/internal/tenancy"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/followwire"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proxy/router"
	"github.com/hawser-kv/hawser/proxy/tenant"
	"github.com/hawser-kv/hawser/proxy/watch"
)

// This file keeps a caller from the history below the floors: the revisions at which tenants have compacted (R15).

// Floor returns the highest floor in [start, end), or -1. An empty end is that of the keyspace.
func (g *Guard) Floor(tenants *placementpb.TenantSet, start, end []byte) int64 {
	return g.auth.Floor(tenants, start, end)
}

// HasFloors reports whether some keys may be compacted further than the cluster.
func (g *Guard) HasFloors(v AuthView) bool {
	return v.Tenants() != nil || g.auth.FloorRemains()
}

// FloorsFor returns the floors that bind a caller, or nil if there are none. A standby and a backup
// copy all history that the cluster still has, but no placeholders of a load.
func (g *Guard) FloorsFor(ctx context.Context, c *Caller) func(start, end []byte) int64 {
	if !g.HasFloors(c.View) {
		return nil
	}
	floors, tenants := g.auth, c.View.Tenants()
	if !followwire.FromFollower(ctx) || c.View.Admin(c.User) != nil {
		return func(start, end []byte) int64 { return floors.Floor(tenants, start, end) }
	}
	loaded := floors.FlooredTo()
	if loaded == 0 {
		return nil
	}
	return func(start, end []byte) int64 { return min(floors.Floor(tenants, start, end), loaded) }
}

// AboveFloors applies the floors to a stored request. For a linearizable one it first asks the
// sequencer, whose answer follows the cuts with all acknowledged compactions.
func (g *Guard) AboveFloors(ctx context.Context, r *router.Router, c *Caller, req *mvcc.Request) (*mvcc.Request, error) {
	if !tenant.NamesRevision(req) {
		return req, nil
	}
	floor := g.FloorsFor(ctx, c)
	if floor == nil {
		return req, nil
	}
	if !req.IsSerializable() {
		if _, err := r.Confirm(ctx, g.Permit(c, true)); err != nil {
			return nil, err
		}
	}
	return tenant.AboveFloors(req, floor)
}

// ConfineWatcher translates a watcher's request, and applies the floors of its keys.
func (g *Guard) ConfineWatcher(ctx context.Context, c *Caller, r *watch.CreateRequest) {
	r.Start, r.End = c.Space.WatchInterval(r.Start, r.End)
	asked := r.StartRevision
	r.StartRevision = c.Space.WatchStart(r.StartRevision, r.Current)
	if floor := g.FloorsFor(ctx, c); floor != nil {
		span := (&mvcc.Request{Range: &pb.RangeRequest{Key: r.Start, RangeEnd: r.End}}).Spans()[0]
		// The floors may be newer than the revision, and a watch from now on is never compacted.
		lowest := floor(span.Start, span.End)
		if r.StartRevision == 0 {
			lowest = min(lowest, r.Current)
		}
		r.Compacted = max(r.Compacted, lowest)
	}
	if t := c.Space.Tenant(); t != nil && followwire.FromFollower(ctx) {
		answerAsCopied(t, asked, r)
	}
}

// answerAsCopied makes a follower's confined watcher agree with the tenant's reads and snapshots (R20). After a read
// has failed, the follower watches from that revision to learn where its copy must be compacted.
func answerAsCopied(t *placementpb.Tenant, asked int64, r *watch.CreateRequest) {
	if r.Compacted > t.Created && tenancy.CutoverRead(t, asked) == t.Created {
		r.StartRevision = asked
	}
	if oldest := tenancy.CutoverOldest(t, r.Compacted); r.StartRevision < oldest {
		r.Compacted = oldest
	}
}
