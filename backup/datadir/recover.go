package datadir

import (
	"context"
	"errors"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/hawser-kv/hawser/backup"
	"github.com/hawser-kv/hawser/backup/recovery"
	"github.com/hawser-kv/hawser/range/engine"
)

// Recovery is a plan over the data directories of stopped nodes, which it keeps locked.
type Recovery struct {
	*recovery.Plan
	stopped []*engine.Stopped
}

// PlanRecovery reads data directories without changing them. The caller closes the result.
func PlanRecovery(ctx context.Context, dirs []string, opts recovery.Options) (*Recovery, error) {
	return PlanRecoveryOn(ctx, vfs.Default, dirs, opts)
}

// PlanRecoveryOn is PlanRecovery on a given file system.
func PlanRecoveryOn(ctx context.Context, fs vfs.FS, dirs []string, opts recovery.Options) (_ *Recovery, err error) {
	r := &Recovery{}
	var survivors []recovery.Survivor
	for _, dir := range dirs {
		s, err := engine.OpenStopped(fs, dir)
		if err != nil {
			return nil, errors.Join(err, r.Close())
		}
		r.stopped, survivors = append(r.stopped, s), append(survivors, survivorOf(s))
	}
	if r.Plan, err = recovery.NewPlan(ctx, survivors, opts); err != nil {
		return nil, errors.Join(err, r.Close())
	}
	return r, nil
}

func survivorOf(s *engine.Stopped) recovery.Survivor {
	return recovery.Survivor{Dir: s.Dir(), ClusterID: s.Identity.ClusterID, NodeID: s.Identity.NodeID, DB: s.DB}
}

// Close unlocks the directories.
func (r *Recovery) Close() (err error) {
	for _, s := range r.stopped {
		err = errors.Join(err, s.Close())
	}
	return err
}

// Apply creates the data directory of a founder of a new cluster, as Restore does.
func (r *Recovery) Apply(ctx context.Context, target Target) (Restored, error) {
	state, err := r.State(ctx)
	if err != nil {
		return Restored{}, err
	}
	return newJob(target, backup.NewSourceRestore, state).create(ctx, "the surviving data")
}
