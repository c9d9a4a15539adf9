package simulation

import (
	"errors"
	"sync"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proxy/quota"
	"github.com/hawser-kv/hawser/proxy/router"
)

// setPrefixQuota limits the number of the clients' keys. It tries until the random phase ends.
func (w *world) setPrefixQuota() {
	quota, done := &placementpb.PrefixQuota{Prefix: []byte("k"), Keys: new(w.opt.PrefixKeys)}, false
	w.repeat(operatorPatience, func() {
		if !done {
			w.set(&placementpb.PlacementRequest{
				Action: placementpb.PlacementRequest_ACTION_SET_POLICY, Policy: &placementpb.PolicyChange{Subject: &placementpb.PolicyChange_Quota{Quota: quota}},
			}, func() { done = true })
		}
	})
}

// enter serves a client's request once the prefix quota and admission let it start.
func (c *simClient) enter(n *simNode, req *mvcc.Request, done func(*mvcc.Result, error)) (cancel func()) {
	ticket := n.front().Policy.Gate.Enter(req)
	if ticket == nil {
		return c.admit(n, req, done)
	}
	left, ambiguous, leave := false, true, func() {}
	release := sync.OnceFunc(func() { ticket.Done(ambiguous) })
	n.tasks.group.Go(func(t *background.Task) {
		err := ticket.Wait(t, quotaTimeout)
		if left || t.Stopped() || err != nil {
			ambiguous = false
			release()
		}
		switch {
		case left || t.Stopped():
		case errors.Is(err, quota.ErrPrefixFull):
			c.w.stats.Sightings[fullPrefix]++
			done(nil, errors.Join(router.ErrNoSpace, err))
		case err != nil:
			done(nil, errors.Join(router.ErrTooManyRequests, err))
		default:
			abandon := c.admit(n, req, func(res *mvcc.Result, err error) {
				ambiguous = err != nil
				release()
				done(res, err)
			})
			leave = func() { abandon(); release() }
		}
	})
	return func() { left = true; leave() }
}
