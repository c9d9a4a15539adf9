// Package standby decides what happens to a client's request while its cluster follows another
// cluster, the source, or is fenced: the request is served, forwarded, held or rejected.
package standby

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// Mode is a cluster's part in following.
type Mode uint8

// The modes.
const (
	// Primary accepts writes itself.
	Primary Mode = iota
	// Loading has an incomplete copy, and serves nothing.
	Loading
	// Following has a complete copy, which may be behind.
	Following
	// Promoting holds requests until it is known which cluster accepts writes.
	Promoting
	// Fenced has handed its writes over to a follower.
	Fenced
)

// State is what a gate decides by.
type State struct {
	Mode Mode
	// Source is nil unless requests are forwarded.
	Source *Source
}

// Errors for clients. None of these requests had an effect. clientv3 repeats a read at its other
// endpoints after Unavailable.
var (
	ErrLoading = status.Error(codes.Unavailable, "hawser: this cluster is loading a copy of its source; see `hawser follow status`")
	ErrStandby = status.Error(codes.FailedPrecondition,
		"hawser: this cluster is a read-only follower; it serves only serializable reads and watches")
	ErrFenced     = status.Error(codes.Unavailable, "hawser: this cluster is fenced; use the cluster that was promoted in its place")
	ErrPromoting  = status.Error(codes.Unavailable, "hawser: the promotion of this cluster is taking too long; try again later")
	ErrBehind     = status.Error(codes.Unavailable, "hawser: this follower is too far behind its source; see `hawser follow status`")
	ErrAuthChange = status.Error(codes.FailedPrecondition, "hawser: this cluster is a follower; change users and roles at its source")
)

const (
	// holdLimit bounds the time that a promotion holds a request.
	holdLimit = 30 * time.Second
	// maxHeldBytes bounds the held requests of one server. Each counts requestOverhead more.
	maxHeldBytes    = 256 << 20
	requestOverhead = 8 << 10
	// fenceRetry is the pause before a request that the source's fence rejected is sent again.
	fenceRetry = 250 * time.Millisecond
	// futureWait is how long a serializable read waits for the revision that it names.
	futureWait = time.Second
)

// Config configures a Gate.
type Config struct {
	// Revision returns the newest revision that this server knows its own cluster to have.
	Revision func() int64
	// Timeout bounds each wait for the source or for its changes.
	Timeout time.Duration
}

// Gate is one server's view of following. It is safe for concurrent use. A nil Gate is Primary.
type Gate struct {
	cfg     Config
	current atomic.Pointer[period]
	held    atomic.Int64

	mu sync.Mutex
	// advanced is closed by the next Advanced. It is nil while nobody waits.
	advanced atomic.Pointer[chan struct{}]
}

// period is the time during which one state holds.
type period struct {
	State
	// lasts ends with the period.
	lasts context.Context
	end   context.CancelFunc
	// loading is closed if the mode is Loading, or when it next becomes that.
	loading chan struct{}
}

// New returns a gate in mode Primary.
func New(cfg Config) *Gate {
	g := &Gate{cfg: cfg}
	g.current.Store(newPeriod(State{}, make(chan struct{})))
	return g
}

func newPeriod(s State, loading chan struct{}) *period {
	p := &period{State: s, loading: loading}
	p.lasts, p.end = context.WithCancel(context.Background())
	return p
}

// Set changes the state. Call it before the server learns of a revision written under that state.
func (g *Gate) Set(s State) {
	g.mu.Lock()
	defer g.mu.Unlock()
	old := g.current.Load()
	if old.State == s {
		return
	}
	loading := old.loading
	switch was, is := old.Mode == Loading, s.Mode == Loading; {
	case is && !was:
		close(loading)
	case was && !is:
		loading = make(chan struct{})
	}
	g.current.Store(newPeriod(s, loading))
	old.end()
}

// State returns the current state.
func (g *Gate) State() State {
	if g == nil {
		return State{}
	}
	return g.current.Load().State
}

// Loading returns a channel that is closed once the copy is incomplete.
func (g *Gate) Loading() <-chan struct{} {
	if g == nil {
		return nil
	}
	return g.current.Load().loading
}

// Complete returns ErrLoading while no data may be served. Ask before and after reading.
func (g *Gate) Complete() error {
	if g.State().Mode == Loading {
		return ErrLoading
	}
	return nil
}

// Ready returns why clients should not be sent to this server, or nil.
func (g *Gate) Ready() error {
	if g.State().Mode == Fenced {
		return ErrFenced
	}
	return g.Complete()
}

// Attempt carries a request out: at the source, or locally if that is nil.
type Attempt func(ctx context.Context, source *Source) error

// Write runs a request that must not be applied twice. It repeats the attempt only after the
// source's fence has rejected it. bytes is the request's size.
func (g *Gate) Write(ctx context.Context, bytes func() int, attempt Attempt) error {
	return g.do(ctx, bytes, false, attempt)
}

// Idempotent is Write for a request that may be repeated. It abandons an attempt at the source
// when the state changes, because a forced promotion means that the source will never answer.
func (g *Gate) Idempotent(ctx context.Context, attempt Attempt) error {
	return g.do(ctx, nil, true, attempt)
}

func (g *Gate) do(ctx context.Context, bytes func() int, idempotent bool, attempt Attempt) error {
	if g.State().Mode == Primary {
		return attempt(ctx, nil)
	}
	began := time.Now()
	var fencedSince time.Time
	for {
		p := g.current.Load()
		switch {
		case p.Mode == Primary:
			return attempt(ctx, nil)
		case p.Mode == Loading:
			return ErrLoading
		case p.Mode == Fenced:
			return ErrFenced
		case p.Mode == Promoting:
			if err := g.hold(ctx, p, bytes, holdLimit-time.Since(began)); err != nil {
				return err
			}
			if p.lasts.Err() == nil {
				return ErrPromoting
			}
			fencedSince = time.Time{}
			continue
		case p.Source == nil:
			return ErrStandby
		}
		err := p.forward(ctx, idempotent, attempt)
		if err != nil && idempotent && p.lasts.Err() != nil && ctx.Err() == nil {
			continue
		}
		if err == nil || !p.Source.cfg.IsFenced(err) {
			return err
		}
		// Either this server has not heard of the promotion yet, or the fence is somebody else's.
		if fencedSince.IsZero() {
			fencedSince = time.Now()
		} else if time.Since(fencedSince) > g.cfg.Timeout {
			return err
		}
		if err := g.hold(ctx, p, bytes, fenceRetry); err != nil {
			return err
		}
	}
}

func (p *period) forward(ctx context.Context, abandon bool, attempt Attempt) error {
	if abandon {
		var cancel context.CancelFunc
		ctx, cancel = context.WithCancel(ctx)
		defer cancel()
		defer context.AfterFunc(p.lasts, cancel)()
	}
	return attempt(ctx, p.Source)
}

// hold waits for the end of a period, or for limit.
func (g *Gate) hold(ctx context.Context, p *period, bytes func() int, limit time.Duration) error {
	size := int64(requestOverhead)
	if bytes != nil {
		size += int64(bytes())
	}
	defer g.held.Add(-size)
	if g.held.Add(size) > maxHeldBytes {
		return rpctypes.ErrGRPCRequestTooManyRequests
	}
	select {
	case <-p.lasts.Done():
	case <-time.After(limit):
	case <-ctx.Done():
		return ctx.Err()
	}
	return nil
}

// Linearize returns once a linearizable read of the local cluster is linearizable for the clients
// of both clusters.
func (g *Gate) Linearize(ctx context.Context) error {
	return g.Idempotent(ctx, func(ctx context.Context, source *Source) error {
		if source == nil {
			return nil
		}
		return g.CatchUp(ctx, source)
	})
}

// CatchUp waits until the local cluster has the source's current revision.
func (g *Gate) CatchUp(ctx context.Context, source *Source) error {
	revision, err := source.revision.get(ctx)
	if err != nil {
		return err
	}
	return g.await(ctx, revision, g.cfg.Timeout)
}

// Expect gives a follower a moment to receive a revision that a client may know from the source.
func (g *Gate) Expect(ctx context.Context, revision int64) {
	if mode := g.State().Mode; revision > 0 && (mode == Following || mode == Promoting) {
		_ = g.await(ctx, revision, futureWait) // the read reports a future revision
	}
}

// Written waits until a forwarded write has come back, so that serializable reads see it too. The
// write has succeeded, so it gives up while the client still has time for the response.
func (g *Gate) Written(ctx context.Context, revision int64) {
	limit := g.cfg.Timeout
	if deadline, ok := ctx.Deadline(); ok {
		limit = min(limit, time.Until(deadline)/2)
	}
	_ = g.await(ctx, revision, limit)
}

// Advanced reports that Config.Revision may have grown.
func (g *Gate) Advanced() {
	if g.advanced.Load() == nil {
		return
	}
	if waiting := g.advanced.Swap(nil); waiting != nil {
		close(*waiting)
	}
}

func (g *Gate) await(ctx context.Context, revision int64, limit time.Duration) error {
	timer := time.NewTimer(limit)
	defer timer.Stop()
	for g.cfg.Revision() < revision {
		advanced := g.advanced.Load()
		if advanced == nil {
			fresh := make(chan struct{})
			g.advanced.CompareAndSwap(nil, &fresh)
			continue
		}
		if g.cfg.Revision() >= revision {
			break
		}
		select {
		case <-*advanced:
		case <-timer.C:
			return ErrBehind
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}
