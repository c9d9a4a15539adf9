package standby

import (
	"context"
	"errors"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/proto/followwire"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

const (
	// holdLimit bounds the time that a promotion holds a request.
	holdLimit = 30 * time.Second
	// retryPause is the longest wait for a new state before a rejected request is tried again.
	retryPause = 250 * time.Millisecond
	// confirmLimit bounds the wait for the current state before a request is rejected.
	confirmLimit = time.Second
)

// Attempt carries a request out: at the source, or locally if that is nil. It returns gRPC errors.
type Attempt func(ctx context.Context, source *Source) error

// Reserve counts the memory of a request while it is held or forwarded. nil counts nothing.
type Reserve func() (release func(), err error)

type kind uint8

const (
	write kind = iota
	read
	renewal
)

// Write runs a request that must not be applied twice. It repeats the attempt only after an error
// that proves that it had no effect.
func (g *Gate) Write(ctx context.Context, reserve Reserve, attempt Attempt) error {
	return g.do(ctx, write, reserve, attempt)
}

// Read runs a linearizable request that changes nothing. It abandons an attempt at the source when
// the state changes, because a forced promotion means that the source will never answer.
func (g *Gate) Read(ctx context.Context, reserve Reserve, attempt Attempt) error {
	if mode := g.State().Mode; mode != Primary && mode != Loading && followwire.FromFollower(ctx) {
		return attempt(ctx, nil)
	}
	return g.do(ctx, read, reserve, attempt)
}

// Renew is Read for the renewal of a lease. That is forwarded during a promotion too, because the
// lease must be alive at the source if the promotion fails.
func (g *Gate) Renew(ctx context.Context, attempt Attempt) error {
	return g.do(ctx, renewal, nil, attempt)
}

func (g *Gate) do(ctx context.Context, k kind, reserve Reserve, attempt Attempt) error {
	var (
		memory                   reservation
		heldSince, rejectedSince time.Time
		confirmed                bool
	)
	defer memory.release()
	for {
		p := g.current.Load()
		var err error
		if p.Mode != Primary {
			if err = memory.take(reserve); err != nil {
				return err
			}
		}
		switch {
		case p.Mode == Primary:
			memory.release() // admission counts it
			err = attempt(ctx, nil)
			if k != write {
				if err := g.Current(ctx, p.mark); err != nil {
					return err
				}
			}
			if err == nil || !errors.Is(err, placementpb.ErrGRPCReadOnly) {
				return err
			}
		case p.Source != nil && (p.Mode == Following || k == renewal):
			err = p.forward(ctx, k, attempt)
			if k != write && p.ended() && ctx.Err() == nil {
				continue
			}
			if k == write && err == nil {
				return g.confirmWrite(ctx, p)
			}
			if err == nil || p.Mode == Following && !p.Source.cfg.IsFenced(err) {
				return err
			}
		case p.Mode == Promoting:
			if err := p.wait(ctx, holdLimit-since(ctx, &heldSince)); err != nil {
				return err
			}
			if !p.ended() {
				return ErrPromoting
			}
			rejectedSince = time.Time{}
			continue
		case confirmed:
			return rejection(p.Mode)
		default: // the client may know of a newer state than this server does
			g.confirm(ctx)
			confirmed = true
			continue
		}
		// Either this server has not heard of a new state yet, or the fence is somebody else's.
		if since(ctx, &rejectedSince) > g.cfg.Timeout {
			return err
		}
		if err := memory.take(reserve); err != nil {
			return err
		}
		if err := p.wait(ctx, retryPause); err != nil {
			return err
		}
	}
}

// confirmWrite keeps a server that is cut off from its cluster from acknowledging writes at a source
// that a forced promotion has left behind. The source has applied the write, so the error must not
// invite a retry.
func (g *Gate) confirmWrite(ctx context.Context, p *period) error {
	if g.cfg.Cluster.Confirm(ctx) != nil || g.State().Epoch != p.Epoch {
		return rpctypes.ErrGRPCTimeout
	}
	return nil
}

// since returns the time since its first call with this variable.
func since(ctx context.Context, first *time.Time) time.Duration {
	now := background.RuntimeOf(ctx).Now()
	if first.IsZero() {
		*first = now
	}
	return now.Sub(*first)
}

func (g *Gate) confirm(ctx context.Context) {
	ctx, cancel := background.WithTimeout(ctx, confirmLimit)
	defer cancel()
	_ = g.cfg.Cluster.Confirm(ctx) // without a quorum, the known state decides
}

// reservation is the memory that a request has reserved, if any.
type reservation struct{ undo func() }

func (r *reservation) take(reserve Reserve) (err error) {
	if r.undo == nil && reserve != nil {
		r.undo, err = reserve()
	}
	return err
}

func (r *reservation) release() {
	if r.undo != nil {
		r.undo()
		r.undo = nil
	}
}

func (p *period) forward(ctx context.Context, k kind, attempt Attempt) error {
	if k != write {
		var cancel context.CancelFunc
		ctx, cancel = context.WithCancel(ctx)
		defer cancel()
		defer background.RuntimeOf(ctx).AfterEnd(p.lasts.Context, cancel)()
	}
	return attempt(ctx, p.Source)
}

// wait waits for the end of the period, or for limit.
func (p *period) wait(ctx context.Context, limit time.Duration) error {
	if background.RuntimeOf(ctx).Receive(ctx, p.lasts.Done(), limit) {
		return nil
	}
	return ctx.Err()
}
