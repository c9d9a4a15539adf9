// Package expiry revokes the leases that the sequencer reports as expired. It never decides when one expires.
package expiry

import (
	"errors"
	"slices"
	"sync"
	"time"

	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/internal/background"
)

// largeAtOnce is how many leases of a batch with many keys are revoked at a time. A large lease
// latches all from its first key to its last, so other writes there queue behind each such revoke.
const largeAtOnce = 8

// A lease that finds no room is tried again between the sequencer's requests, which are seconds apart.
const (
	busyRetries = 2
	busyPause   = time.Second
)

// Revoker revokes leases in the batches in which the sequencer names them, and one by one if a
// batch fails. The sequencer limits the batches in flight, and repeats those that take long or
// fail. It ignores leases until Start. Safe for concurrent use.
type Revoker struct {
	// Revoke starts to revoke expired leases in one transaction. It gives exec the parts that may
	// take long.
	Revoke func(leases []int64, exec func(func()), done func(error)) (cancel func())
	// ManyKeys is Revoke's error for leases that have too many keys for one transaction.
	ManyKeys error
	// Busy is Revoke's error while it has no room to wait, as during an election.
	Busy   error
	Logger *zap.Logger

	mu    sync.Mutex
	group *background.Group
	// revoking has the leases that are being revoked.
	revoking map[int64]bool
}

// Start lets revokes run in a group. They are cancelled when it stops.
func (r *Revoker) Start(g *background.Group) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.group, r.revoking = g, map[int64]bool{}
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

// revoke ends leases that are marked as being revoked, and removes the marks.
func (r *Revoker) revoke(t *background.Task, batch []int64) {
	err := r.attempt(t, batch)
	switch {
	case err == nil || t.Stopped():
	case len(batch) == 1:
		r.Logger.Debug("an expired lease is not revoked", zap.Int64s("lease", batch), zap.Error(err))
	case errors.Is(err, r.ManyKeys):
		r.revokeEach(t.Group(), batch, largeAtOnce)
		return
	default: // The batch took too long, or one lease has keys in a corrupt range.
		r.revokeEach(t.Group(), batch, len(batch))
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, lease := range batch {
		delete(r.revoking, lease)
	}
}

// attempt calls Revoke, and repeats that a few times for a single lease that finds no room.
func (r *Revoker) attempt(t *background.Task, batch []int64) error {
	for retries := 0; ; retries++ {
		err := background.AwaitErr(t, background.Forever, func(done func(error)) func() {
			return r.Revoke(batch, t.Group().Exec, done)
		})
		busy := err != nil && errors.Is(err, r.Busy)
		if !busy || len(batch) > 1 || retries == busyRetries || !t.Sleep(busyPause) {
			return err
		}
	}
}

// revokeEach starts to revoke leases one by one, with up to atOnce in flight.
func (r *Revoker) revokeEach(g *background.Group, leases []int64, atOnce int) {
	for queue := range slices.Chunk(leases, (len(leases)+atOnce-1)/atOnce) {
		g.Go(func(t *background.Task) {
			for i := 0; i < len(queue) && !t.Stopped(); i++ {
				r.revoke(t, []int64{queue[i]})
			}
		})
	}
}
