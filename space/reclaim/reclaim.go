// Package reclaim returns unused space to the system: the disk space of removed versions and
// truncated Raft logs, and the memory of large responses and of an idle node. It removes no data
// itself.
package reclaim

import (
	"context"
	"time"

	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/background"
	"github.com/hawser-kv/hawser/range/engine"
)

// interval separates two checks for garbage. The engine's estimates follow a flush by less.
const interval = time.Second

// Engine is the part of engine.Engine that frees disk space.
type Engine interface {
	Size() engine.Size
	Flush(context.Context) error
	Trim(context.Context) error
	Merge(context.Context) error
	CompactRaftLogs(context.Context) error
}

// Config is what a Disk needs of its node.
type Config struct {
	Engine Engine
	// QuotaBytes is 0 if there is no quota.
	QuotaBytes int64
	// LogBytes returns the size of the entries that all Raft logs retain.
	LogBytes func() int64
	// Removed returns the revision of the last compaction whose garbage has been removed.
	Removed func() int64
	// LowDisk, OverQuota and Alarmed report whether the node's disk is below the reserve, its
	// quota is used up, and NOSPACE is raised for any member.
	LowDisk, OverQuota, Alarmed func() bool
	// Fault returns the engine's fault, which is reported elsewhere.
	Fault  func() error
	Logger *zap.Logger
}

// Disk runs the flushes and LSM compactions that an engine.Reclaimer asks for.
type Disk struct{ cfg Config }

// NewDisk returns a Disk that does nothing before Start.
func NewDisk(cfg Config) *Disk { return &Disk{cfg: cfg} }

// Urgent reports whether puts are waiting for space to be freed, or soon will be. Work that frees
// space then runs without pauses. It is safe for concurrent use.
func (d *Disk) Urgent() bool { return d.cfg.LowDisk() || d.cfg.OverQuota() || d.cfg.Alarmed() }

// Start starts the task that frees disk space.
func (d *Disk) Start(g *background.Group) {
	policy := engine.NewReclaimer(d.cfg.QuotaBytes)
	var failing background.Episode
	g.Every(interval, func(t *background.Task) {
		// Nothing depends on a step, and without free space it can fail. The next one retries.
		if err := d.step(t, policy); failing.Begins(err) && !t.Stopped() && d.cfg.Fault() == nil {
			d.cfg.Logger.Warn("LSM compaction failed to reclaim disk space", zap.Error(err))
		}
	})
}

// step does what is due.
func (d *Disk) step(t *background.Task, policy *engine.Reclaimer) error {
	ctx, e := t.Context(), d.cfg.Engine
	if policy.WantsRaftLogCompaction(d.cfg.LogBytes()) {
		if err := e.CompactRaftLogs(ctx); err != nil {
			return err
		}
	}
	urgent := d.Urgent()
	if removed := d.cfg.Removed(); policy.WantsFlush(e.Size(), removed, urgent) {
		if err := e.Flush(ctx); err != nil {
			return err
		}
		policy.Flushed(removed)
	}
	size := e.Size()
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
	began := t.Now()
	if err := e.Merge(ctx); err != nil {
		return err
	}
	after, took := e.Size(), t.Now().Sub(began)
	policy.Merged(after, int(took/interval))
	d.cfg.Logger.Info("LSM compaction reclaimed disk space", zap.Int64("total-bytes-before", size.Total),
		zap.Int64("total-bytes", after.Total), zap.Int64("in-use-bytes", after.InUse), zap.Duration("took", took))
	return nil
}
