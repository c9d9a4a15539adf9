package standby

import (
	"cmp"
	"context"
	"time"

	"github.com/hawser-kv/hawser/internal/background"
)

// futureWait is how long a serializable read waits for the revision that it names.
const futureWait = time.Second

// Linearize returns once a linearizable read of the local cluster is linearizable for the clients
// of both clusters. Take a Mark before it, and call Current after that read.
func (g *Gate) Linearize(ctx context.Context, reserve Reserve) error {
	return g.Read(ctx, reserve, func(ctx context.Context, source *Source) error {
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
		limit = min(limit, deadline.Sub(background.RuntimeOf(ctx).Now())/2)
	}
	if g.await(ctx, revision, limit) == nil {
		g.cfg.Cluster.Saw(revision)
	}
}

// Advanced reports that the local revision may have grown.
func (g *Gate) Advanced() {
	if g.advanced.Load() == nil {
		return
	}
	if waiting := g.advanced.Swap(nil); waiting != nil {
		close(*waiting)
	}
}

func (g *Gate) await(ctx context.Context, revision int64, limit time.Duration) error {
	var began time.Time
	for g.cfg.Cluster.LocalRevision() < revision {
		advanced := g.advanced.Load()
		if advanced == nil {
			fresh := make(chan struct{})
			g.advanced.CompareAndSwap(nil, &fresh)
			continue
		}
		if g.cfg.Cluster.LocalRevision() >= revision {
			break
		}
		if left := limit - since(ctx, &began); left <= 0 || !background.RuntimeOf(ctx).Receive(ctx, *advanced, left) {
			return cmp.Or(ctx.Err(), ErrBehind)
		}
	}
	return nil
}
