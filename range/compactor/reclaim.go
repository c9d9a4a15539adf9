package compactor

import (
	"cmp"
	"context"
	"time"

	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/range/engine"
)

// The code in reclaim*.go returns unused space to the system: the disk space of removed versions and
// truncated Raft logs, and the memory of large responses and of an idle node. It removes no data
// itself.

// interval separates two checks for garbage. The engine's estimates follow a flush by less.
const interval = time.Second

// ReclaimEngine is the part of engine.Engine that frees disk space.
type ReclaimEngine interface {
	Size() engine.Size
	Flush(context.Context) error
	Trim(context.Context) error
	Merge(context.Context) error
	CompactRaftLogs(context.Context) error
}

// ReclaimConfig is what a DiskReclaimer needs of its node.
type ReclaimConfig struct {
	Engine ReclaimEngine
	// QuotaBytes is 0 if there is no quota.
	QuotaBytes int64
	// ReserveBytes is the disk's reserve.
	ReserveBytes uint64
	// LogBytes returns the size of the entries that all Raft logs retain.
	LogBytes func() int64
	// Removed returns the revision of the last compaction whose garbage has been removed.
	Removed func() int64
	// LowDisk, OverQuota and Alarmed report whether the node's disk is below the reserve, its
	// quota is used up, and NOSPACE is raised for any member.
	LowDisk, OverQuota, Alarmed func() bool
	// Tight reports whether the disk has little room left for replicas.
	Tight func() bool
	// Fault returns the engine's fault, which is reported elsewhere.
	Fault  func() error
	Logger *zap.Logger
}

// DiskReclaimer runs the flushes and LSM compactions that an engine.Reclaimer or the quota asks for, one at a time.
type DiskReclaimer struct {
	cfg      ReclaimConfig
	requests requests
}

// NewDiskReclaimer returns a DiskReclaimer that does nothing before Start.
func NewDiskReclaimer(cfg ReclaimConfig) *DiskReclaimer { return &DiskReclaimer{cfg: cfg} }

// Urgent reports whether puts are waiting for space to be freed, or soon will be. Work that frees
// space then runs without pauses. It is safe for concurrent use.
func (d *DiskReclaimer) Urgent() bool { return d.cfg.LowDisk() || d.cfg.OverQuota() || d.cfg.Alarmed() }

// Start starts the task that frees disk space.
func (d *DiskReclaimer) Start(g *background.Group) {
	policy := engine.NewReclaimer(d.cfg.QuotaBytes, d.cfg.ReserveBytes)
	g.Go(func(t *background.Task) {
		var failing background.Episode
		nextStep := t.Now().Add(t.OnGrid(interval))
		for t.Wait(&d.requests.arrived, max(d.requests.due(nextStep).Sub(t.Now()), 0)) {
			err := d.serveRequests(t, policy)
			if now := t.Now(); !now.Before(nextStep) {
				nextStep = now.Add(t.OnGrid(interval))
				err = cmp.Or(err, d.step(t, policy))
			} else if err == nil {
				continue
			}
			// Without free space the work can fail. It is retried.
			if failing.Begins(err) && !t.Stopped() && d.cfg.Fault() == nil {
				d.cfg.Logger.Warn("LSM compaction failed to reclaim disk space", zap.Error(err))
			}
		}
	})
}

// step does what is due.
func (d *DiskReclaimer) step(t *background.Task, policy *engine.Reclaimer) error {
	ctx, e := t.Context(), d.cfg.Engine
	policy.Tight = d.cfg.Tight()
	if policy.WantsRaftLogCompaction(d.cfg.LogBytes()) {
		if err := e.CompactRaftLogs(ctx); err != nil {
			return err
		}
	}
	urgent, size := d.Urgent(), e.Size()
	if removed := d.cfg.Removed(); policy.WantsFlush(size, removed, urgent) {
		if err := d.flush(t, policy, removed); err != nil {
			return err
		}
		size = e.Size()
	}
	if policy.WantsTrim(size) {
		err := e.Trim(ctx)
		after := e.Size()
		policy.Trimmed(size, after)
		if size = after; err != nil {
			return err
		}
	}
	if !policy.WantsMerge(size, urgent) {
		return nil
	}
	return d.merge(t, policy, size)
}

// flush moves the deletions up to a compaction into SSTables, where merge finds them.
func (d *DiskReclaimer) flush(t *background.Task, policy *engine.Reclaimer, removed int64) error {
	if err := d.cfg.Engine.Flush(t.Context()); err != nil {
		return err
	}
	policy.Flushed(removed)
	return nil
}

// merge runs and logs an LSM compaction of an engine of the given size.
func (d *DiskReclaimer) merge(t *background.Task, policy *engine.Reclaimer, size engine.Size) error {
	e := d.cfg.Engine
	began := t.Now()
	if err := e.Merge(t.Context()); err != nil {
		return err
	}
	after, took := e.Size(), t.Now().Sub(began)
	policy.Merged(after, int(took/interval))
	d.cfg.Logger.Info("LSM compaction reclaimed disk space", zap.Int64("total-bytes-before", size.Total),
		zap.Int64("total-bytes", after.Total), zap.Int64("in-use-bytes", after.InUse), zap.Duration("took", took))
	return nil
}
