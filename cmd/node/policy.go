package node

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/internal/usage"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proxy/admission"
	"github.com/hawser-kv/hawser/proxy/quota"
	"github.com/hawser-kv/hawser/proxy/router"
)

// policy is a server's copy of the quotas and limits, and the parts that enforce them. It
// implements proxy.Policy.
type policy struct {
	// Gate enforces the quotas of prefixes, and HistoryGate those of the tenants' history.
	Gate, HistoryGate *quota.PrefixGate
	Limiter           admission.UserLimiter
	Meters            *usage.Cluster

	front   *Frontend
	current atomic.Pointer[placementpb.Policy]
	// tenants are those whose limits Limiter has. Only Cut uses them.
	tenants *placementpb.TenantSet
}

// newPolicy needs the keyspace.
func newPolicy(f *Frontend) *policy {
	meters := newMeters(f)
	read := func(req *mvcc.Request, exec func(func()), done func(*mvcc.Result, error)) func() {
		return f.Router.Start(req, exec, done)
	}
	return &policy{front: f, Meters: meters, Gate: quota.NewPrefixGate(meters, read), HistoryGate: quota.NewHistoryGate(meters)}
}

// Start starts the background work.
func (p *policy) Start(g *background.Group) {
	p.Gate.Start(g, p.front.leads)
	p.HistoryGate.Start(g, func() bool { return false })
	if meter := p.Meters.Meter; meter != nil { // A standalone proxy has none.
		meter.Start(g)
	}
}

// Current returns the policy, which is immutable and may be nil.
func (p *policy) Current() *placementpb.Policy { return p.current.Load() }

// Cut takes the next cut of the sequencer, after the copy of the auth state has.
func (p *policy) Cut(cut *placementpb.Cut) {
	if cut.First || cut.Policy != nil {
		p.current.Store(cut.Policy)
	}
	if tenants := p.front.tenants(); cut.First || cut.Policy != nil || tenants != p.tenants {
		p.tenants = tenants
		p.Limiter.Set(admission.WithTenants(p.Current(), tenants))
	}
	p.Gate.Cut(cut)
	p.HistoryGate.Cut(cut)
}

// HasQuotas implements proxy.Policy.
func (p *policy) HasQuotas() bool { return p.Gate.HasQuotas() || p.HistoryGate.HasQuotas() }

// Admit implements proxy.Policy. A request passes the prefix quotas, and then the history quotas.
func (p *policy) Admit(ctx context.Context, req *mvcc.Request, reserve func() (release func(), err error)) (done func(ambiguous bool), err error) {
	var tickets []*quota.Ticket
	done = func(ambiguous bool) {
		for _, ticket := range tickets {
			ticket.Done(ambiguous)
		}
	}
	for _, gate := range [...]*quota.PrefixGate{p.Gate, p.HistoryGate} {
		if ticket := gate.Enter(req); ticket != nil {
			tickets = append(tickets, ticket)
			if err := p.await(ctx, ticket, reserve); err != nil {
				done(false)
				return nil, err
			}
		}
	}
	return done, nil
}

// await returns nil once a ticket is admitted.
func (p *policy) await(ctx context.Context, ticket *quota.Ticket, reserve func() (func(), error)) error {
	if ticket.Admitted() {
		return nil
	}
	release, err := reserve()
	if err != nil {
		return err
	}
	defer release()
	err = runTask(ctx, func(t *background.Task) error { return ticket.Wait(t, p.front.cfg.Router.RequestTimeout) })
	switch {
	case err == nil:
		return nil
	case errors.Is(err, quota.ErrPrefixFull):
		return fmt.Errorf("%w (%w)", router.ErrNoSpace, err)
	case errors.Is(err, quota.ErrBusy):
		return fmt.Errorf("%w (%w)", router.ErrTooManyRequests, err)
	case ctx.Err() != nil:
		return ctx.Err()
	case errors.Is(err, context.DeadlineExceeded):
		return router.ErrTimeout
	}
	return err
}

// Quotas implements admin.Policy.
func (p *policy) Quotas(ctx context.Context, prefix []byte) (quotas []*adminpb.Quota) {
	background.Run(ctx, func(t *background.Task) {
		for _, s := range p.Gate.Measure(t, prefix) {
			quotas = append(quotas, &adminpb.Quota{
				Prefix: s.Prefix, Bytes: s.Quota.Bytes, Keys: s.Quota.Keys, UsedBytes: s.Used.Bytes, UsedKeys: s.Used.Keys, Measured: s.Measured,
			})
		}
	})
	return quotas
}
