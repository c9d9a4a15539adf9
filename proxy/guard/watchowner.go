package guard

import (
	"context"
	"sync/atomic"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/proto/followwire"
	"github.com/hawser-kv/hawser/proxy/tenant"
)

// WatchOwner ties a Watch stream to the tenant, or to no tenant, that its user had at its first watcher. The stream
// ends when the user's tenant changes (R15). It is safe for concurrent use.
type WatchOwner struct {
	guard *Guard
	// unshared is set if the stream has followwire.UnsharedHeader.
	unshared bool
	caller   atomic.Pointer[Caller]
}

// NewWatchOwner returns that of a stream without watchers.
func (g *Guard) NewWatchOwner(stream context.Context) *WatchOwner {
	return &WatchOwner{guard: g, unshared: followwire.WantsUnshared(stream)}
}

// Caller returns nil until the first watcher. It has no user if authentication was off then.
func (o *WatchOwner) Caller() *Caller { return o.caller.Load() }

// Space returns how the owner sees stored events.
func (o *WatchOwner) Space() tenant.Space {
	if owner := o.Caller(); owner != nil {
		return o.guard.NewestSpace(owner)
	}
	return tenant.Space{}
}

// Bind takes the caller of a watcher that is about to be created. An owner from before authentication
// stays, because its watcher was never checked. Its calls must not overlap.
func (o *WatchOwner) Bind(stream context.Context, c Caller) error {
	if c.shutOut {
		background.Sleep(stream, fencedWatchPause)
	}
	owner := o.Caller()
	if owner != nil && (owner.Space.ID() != c.Space.ID() || o.guard.Moved(owner)) {
		return ErrLeftTenant
	}
	if owner == nil || owner.View.Enabled() {
		o.caller.Store(&c)
	}
	if err := o.CheckTenant(); err != nil { // The stream's goroutine may have seen that change without an owner.
		return err
	}
	return o.CheckFence(stream)
}

// CheckTenant returns ErrLeftTenant if the owner's tenant has changed.
func (o *WatchOwner) CheckTenant() error {
	if owner := o.Caller(); owner != nil && o.guard.Moved(owner) {
		return ErrLeftTenant
	}
	return nil
}

// CheckFence ends the stream of a fenced tenant (R20), and that of a move once this cluster has tenants (R19).
func (o *WatchOwner) CheckFence(stream context.Context) error {
	switch owner := o.Caller(); {
	case owner == nil:
	case owner.InTenant():
		return o.guard.CheckFence(stream, owner)
	case o.unshared && o.guard.View().Tenants().Len() > 0:
		return followwire.ErrHasTenants
	}
	return nil
}
