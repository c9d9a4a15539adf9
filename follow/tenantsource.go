package follow

import (
	"fmt"
	"time"

	"github.com/hawser-kv/hawser/background"
	"github.com/hawser-kv/hawser/proto/adminpb"
)

// This file has what differs if the source is a tenant of another cluster (R20).

// progressInterval is the most that a neighbour's revision adds to a linearizable read on a follower.
const progressInterval = 10 * time.Millisecond

// checkConsent lets a promotion fail before it holds any request.
func (s *session) checkConsent(t *background.Task) error {
	if s.abilities.consenter == nil {
		return nil
	}
	return s.abilities.consenter.MayFence(t)
}

// paceProgress keeps the copy at the source's revision, for which linearizable reads wait. The revisions of a
// tenant's neighbours have no event that would bring them.
func (s *session) paceProgress(t *background.Task) error {
	for s.pause(t, progressInterval) {
		s.requestProgress()
	}
	return nil
}

// checkStill requires that a fenced source has not changed since a revision. A tenant's revision goes on rising,
// so there only an event counts.
func (s *session) checkStill(t *background.Task, final int64) (err error) {
	var revision int64
	if s.identity.Host == 0 {
		revision, err = s.sourceRevision(t)
	} else if _, err = s.drain(t); err == nil {
		revision = max(s.order.received.Load(), final)
	}
	if err == nil && revision != final {
		return fmt.Errorf("the source went from revision %d to %d behind its fence", final, revision)
	}
	return err
}

// checkOwnUsers refuses to make this cluster the copy of a tenant if its own users, which it keeps, do not suit that.
func (a *Admin) checkOwnUsers(r *adminpb.StartFollowingRequest) error {
	switch users := a.cfg.users(); {
	case users.Tenants().Len() > 0:
		return refuse("the source is a tenant, and this cluster has tenants of its own; move it into one with `hawser tenant follow`")
	case r.Forward && !r.AllowAnonymous && !users.Enabled():
		return refuse("the source is a tenant, whose users are not copied, and this cluster has authentication off, so with --forward any of its " +
			"clients could write to the tenant; add users and enable authentication here first, or confirm with --allow-anonymous")
	}
	return nil
}
