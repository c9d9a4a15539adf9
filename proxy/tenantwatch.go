package proxy

import (
	"cmp"
	"context"
	"sync/atomic"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/mem"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/internal/tenancy"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/followwire"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/wire"
	"github.com/hawser-kv/hawser/proxy/inspect"
	"github.com/hawser-kv/hawser/proxy/tenant"
	"github.com/hawser-kv/hawser/proxy/watch"
)

// boundStream is a Watch stream that belongs to the tenant, or to no tenant, that its user had at its
// first watcher. It ends when the user's tenant changes (R15).
type boundStream struct {
	pb.Watch_WatchServer
	guard   *Guard
	sampler *inspect.Sampler
	// unshared is set if the stream has followwire.UnsharedHeader.
	unshared bool
	// owner is nil until the first watcher. It has no user if authentication was off then.
	owner atomic.Pointer[caller]
	// rates are charged for the events. They belong to the goroutine that sends.
	rates   rates
	relayed relayedWatchers
	access  watchAccess
}

// space returns how the stream's owner sees stored events.
func (s *boundStream) space() tenant.Space {
	if owner := s.owner.Load(); owner != nil {
		return s.guard.newestSpace(owner)
	}
	return tenant.Space{}
}

// bind takes the caller of a watcher that is about to be created. An owner from before authentication
// stays, because its watcher was never checked. Its calls must not overlap.
func (s *boundStream) bind(c caller) error {
	if c.shutOut {
		background.Sleep(s.Context(), fencedWatchPause)
	}
	owner := s.owner.Load()
	if owner != nil && (owner.space.ID() != c.space.ID() || s.guard.moved(owner)) {
		return errLeftTenant
	}
	if owner == nil || owner.view.Enabled() {
		owner = &c
		s.owner.Store(owner)
	}
	if s.guard.moved(owner) { // the stream's goroutine may have seen that change without an owner
		return errLeftTenant
	}
	return s.checkFence()
}

// checkFence ends the stream of a fenced tenant (R20), and that of a move once this cluster has tenants (R19).
func (s *boundStream) checkFence() error {
	switch owner := s.owner.Load(); {
	case owner == nil:
	case owner.space.ID() != 0:
		return s.guard.checkFence(s.Context(), owner)
	case s.unshared && s.guard.auth.View().Tenants().Len() > 0:
		return followwire.ErrHasTenants
	}
	return nil
}

// check returns an error if the user has lost its access, or its tenant has changed or is fenced, and a channel that is closed when it may have.
func (s *boundStream) check() (changed <-chan struct{}, _ error) {
	changed = s.guard.auth.Changed(s.guard.auth.View())
	if owner := s.owner.Load(); owner != nil && s.guard.moved(owner) {
		return nil, errLeftTenant
	}
	return changed, cmp.Or(s.checkFence(), s.access.check())
}

// Send sends a response without events.
func (s *boundStream) Send(r *pb.WatchResponse) error {
	if err := s.prepare(); err != nil {
		return err
	}
	return s.Watch_WatchServer.Send(r)
}

// SendMsg sends a packed response.
func (s *boundStream) SendMsg(m any) error {
	p := m.(*packedResponse)
	if err := s.prepare(p.events...); err != nil {
		return err
	}
	s.rates.spendEvents(int(p.size()) - len(p.frame))
	return s.Watch_WatchServer.SendMsg(m)
}

// prepare checks the tenant of the user again, and samples some encoded events. A server learns of a
// move before it emits any later event.
func (s *boundStream) prepare(events ...mem.SliceBuffer) error {
	if err := s.checkFence(); err != nil {
		return err
	}
	owner := s.owner.Load()
	if owner == nil {
		return nil
	}
	if s.guard.moved(owner) {
		return errLeftTenant
	}
	sample := sampling{sampler: s.sampler, ctx: s.Context(), user: owner.User}.untranslated(owner)
	for _, piece := range events {
		for rest := []byte(piece); len(rest) > 0; {
			key, size := wire.NextEvent(&rest)
			sample.offer(inspect.Watch, key, nil, inspect.Cost{Bytes: size})
		}
	}
	return nil
}

// confineWatcher translates a watcher's request, and applies the floors of its keys.
func (g *Guard) confineWatcher(ctx context.Context, c *caller, r *watch.CreateRequest) {
	r.Start, r.End = c.space.WatchInterval(r.Start, r.End)
	asked := r.StartRevision
	r.StartRevision = c.space.WatchStart(r.StartRevision, r.Current)
	if floor := g.floorsFor(ctx, c); floor != nil {
		span := (&mvcc.Request{Range: &pb.RangeRequest{Key: r.Start, RangeEnd: r.End}}).Spans()[0]
		// The floors may be newer than the revision, and a watch from now on is never compacted.
		lowest := floor(span.Start, span.End)
		if r.StartRevision == 0 {
			lowest = min(lowest, r.Current)
		}
		r.Compacted = max(r.Compacted, lowest)
	}
	if t := c.space.Tenant(); t != nil && followwire.FromFollower(ctx) {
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
