package node

import (
	"sync/atomic"

	"github.com/hawser-kv/hawser/backup/export"
	"github.com/hawser-kv/hawser/backup/schedule"
	"github.com/hawser-kv/hawser/placement/expiry"
	"github.com/hawser-kv/hawser/placement/leaders"
	"github.com/hawser-kv/hawser/proxy/inspect"
	"github.com/hawser-kv/hawser/proxy/router"
	"github.com/hawser-kv/hawser/range/compactor"
)

// upkeep is a member's work beside the requests of clients.
type upkeep struct {
	// Compactor removes old versions. backupHold passes compactions to it.
	Compactor  *compactor.Compactor
	backupHold *schedule.Hold
	// collections counts its passes that found events.
	collections atomic.Int64
	// floorWaits counts the physical compactions of tenants that are waiting.
	floorWaits atomic.Int64
	// Materialiser writes out large deletions.
	Materialiser *compactor.Materialiser
	// Leaders moves the leaders of ranges, and pulse detects a disk stall.
	Leaders *leaders.Balancer
	pulse   *leaders.Pulse
	// expirer revokes leases that have expired.
	expirer *expiry.Revoker
	events  *inspect.EventLog
	saver   *export.Saver
}

func (c *Core) newUpkeep() *upkeep {
	u := &upkeep{
		Compactor: newCompactor(c), Materialiser: newMaterialiser(c), Leaders: newBalancer(c), pulse: newPulse(c), events: openEventLog(c), saver: newSaver(c),
		expirer: &expiry.Revoker{
			Logger: c.log, ManyKeys: router.ErrManyKeys, Busy: router.ErrTooManyRequests,
			Revoke: func(leases []int64, exec func(func()), done func(error)) func() {
				return c.Router.StartExpired(leases, exec, done)
			},
		},
	}
	u.backupHold = &schedule.Hold{
		Progress: &c.BackupProgress, Policy: c.backupPolicy, Release: u.Compactor.Request, Interval: c.cfg.Tick, Logger: c.log,
		Pressed: func() bool { return c.Compactor.Awaited() || c.reclaimer.Urgent() },
	}
	return u
}

func newCompactor(c *Core) *compactor.Compactor {
	cc := c.cfg.Compactor
	cc.Store, cc.Logger = compacting{c}, c.log
	cc.CompleteByKey, cc.Floors = c.Integrity.Compactions.CompleteByKey, compacting{c}.removable
	cc.Yield, cc.SpareCPU = c.Keyspace.Admission.Yield, c.cfg.budget.SpareCPU
	cc.Hurry, cc.SkipDelay, cc.Hold = c.reclaimer.Urgent, compacting{c}.nearQuota, c.Integrity.Compactions.Hold
	cc.Stepped, cc.Finished = c.measures.stepped, c.measures.compacted
	return compactor.New(cc)
}

func newMaterialiser(c *Core) *compactor.Materialiser {
	mc := c.cfg.Materialiser
	mc.Store, mc.Logger = compacting{c}, c.log
	mc.Finished = func() {
		c.Watch.HistoryGrew()
		c.Remote.HistoryGrew()
		c.Compactor.Kick()
	}
	mc.Damaged = c.Integrity.DeletionDamaged
	mc.Awaited = func() bool {
		return c.Compactor.Awaited() || c.floorWaits.Load() > 0 || c.Ranges.HashAwaited() >= c.MVCC.PendingFrom() || c.Watch.AwaitsHistory()
	}
	mc.Deferrable = compacting{c}.deferrable
	return compactor.NewMaterialiser(mc)
}
