package simulation

import (
	"errors"
	"strconv"
	"time"

	"github.com/hawser-kv/hawser/internal/capacity/monitor"
	"github.com/hawser-kv/hawser/internal/capacity/workbudget"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proxy/admission"
	"github.com/hawser-kv/hawser/proxy/router"
)

// admissionConfig runs admission on the node's clock. Its limits are a few requests in a world with
// little memory, so that requests wait, get stuck and are rejected.
func (n *simNode) admissionConfig() admission.Config {
	life := n.life
	cfg := admission.Config{
		Now:   func() time.Duration { return n.clock.line.now * time.Duration(n.clock.rate) / 1000 },
		After: func(d time.Duration, f func()) func() { return n.afterIn(life, d, f) },
		Cores: 1, Congested: n.congested,
	}
	cfg.Background = workbudget.New(cfg.Now, new(monitor.Monitor), 2)
	if scale := int64(n.w.opt.Memory); scale > 0 {
		cfg.Window, cfg.MaxBytes = scale*64<<10, scale*384<<10
	}
	return cfg
}

// admit serves a client's request once the node's admission lets it start.
func (c *simClient) admit(n *simNode, req *mvcc.Request, done func(*mvcc.Result, error)) (cancel func()) {
	client := mvcc.Client{Principal: strconv.Itoa(c.id % 3), Connection: uint64(c.id)}
	req.Classify(client)
	ticket, err := n.front().Keyspace.Admission.Submit(admission.ForKeys(req))
	if err != nil {
		done(nil, errors.Join(router.ErrTooManyRequests, err))
		return func() {}
	}
	if !ticket.Immediate() {
		c.w.stats.Writes[delayedRequest]++
	}
	life, left, leave := n.life, false, func() {}
	start := func(err error) {
		switch {
		case left || n.life != life:
		case err != nil:
			done(nil, errors.Join(router.ErrTooManyRequests, err))
		default:
			leave = n.serve(req, func(res *mvcc.Result, err error) {
				ticket.Done(err == nil && (req.IsReadOnly() || res.Changes()))
				done(res, err)
			})
		}
	}
	if ticket.Immediate() {
		start(nil)
	} else {
		ticket.WhenDecided(func(err error) { n.afterIn(life, 0, func() { start(err) }) })
	}
	return func() {
		left = true
		leave()
		ticket.Abandon()
	}
}
