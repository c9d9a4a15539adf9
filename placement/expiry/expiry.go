// Package expiry revokes the leases that the sequencer reports as expired.
package expiry

import (
	"sync"

	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/background"
)

// Config is what a Revoker needs.
type Config struct {
	// Revoke starts to revoke expired leases in one transaction. It gives exec the parts that may
	// take long.
	Revoke func(leases []int64, exec func(func()), done func(error)) (cancel func())
	Logger *zap.Logger
}

// Revoker revokes leases in the batches in which the sequencer names them, and one by one if a
// batch fails. The sequencer limits the batches in flight, and repeats those that take long or
// fail. Safe for concurrent use.
type Revoker struct {
	cfg Config

	mu    sync.Mutex
	group *background.Group
	// revoking has the leases that are being revoked.
	revoking map[int64]bool
}

// New returns a Revoker that ignores leases until Start.
func New(cfg Config) *Revoker { return &Revoker{cfg: cfg, revoking: map[int64]bool{}} }

// Start lets revokes run in a group. They are cancelled when it stops.
func (r *Revoker) Start(g *background.Group) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.group = g
}

// Expired starts to revoke the leases that are not being revoked already. It does not block.
func (r *Revoker) Expired(leases []int64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.group == nil {
		return
	}
	var batch []int64
	for _, lease := range leases {
		if !r.revoking[lease] {
			r.revoking[lease], batch = true, append(batch, lease)
		}
	}
	if len(batch) > 0 {
		r.group.Go(func(t *background.Task) { r.revoke(t, batch) })
	}
}

func (r *Revoker) revoke(t *background.Task, batch []int64) {
	err := background.AwaitErr(t, background.Forever, func(done func(error)) func() {
		return r.cfg.Revoke(batch, t.Group().Exec, done)
	})
	r.mu.Lock()
	for _, lease := range batch {
		delete(r.revoking, lease)
	}
	r.mu.Unlock()
	switch {
	case err == nil || t.Stopped():
	case len(batch) > 1:
		// The batch took too long, or one lease has keys in a corrupt range.
		for _, lease := range batch {
			r.Expired([]int64{lease})
		}
	default:
		r.cfg.Logger.Debug("an expired lease is not revoked", zap.Int64s("lease", batch), zap.Error(err))
	}
}
