package datadir

import (
	"cmp"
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

// Directory is the data directory of a stopped node.
type Directory struct {
	// Name stands for it in the plan.
	Name string
	FS   vfs.FS
	Path string
	// Failure, unless nil, returns why FS has lost its way to the directory, or nil if it has not.
	Failure func() error
}

// Local returns directories on this machine's disks.
func Local(paths ...string) []Directory { return LocalOn(vfs.Default, paths...) }

// LocalOn is Local on a given file system.
func LocalOn(fs vfs.FS, paths ...string) (dirs []Directory) {
	for _, path := range paths {
		dirs = append(dirs, Directory{Name: path, FS: fs, Path: path})
	}
	return dirs
}

// PlanRecovery reads data directories without changing them. The caller closes the result.
func PlanRecovery(ctx context.Context, dirs []Directory, opts recovery.Options) (*Recovery, error) {
	r := &Recovery{}
	err := r.plan(ctx, dirs, opts)
	// A plan passes over what it cannot read, but data that is merely out of reach is not lost.
	for _, dir := range dirs {
		if dir.Failure != nil {
			err = cmp.Or(dir.Failure(), err)
		}
	}
	if err != nil {
		return nil, errors.Join(err, r.Close())
	}
	return r, nil
}

func (r *Recovery) plan(ctx context.Context, dirs []Directory, opts recovery.Options) (err error) {
	var survivors []recovery.Survivor
	for _, dir := range dirs {
		s, err := engine.OpenStopped(dir.FS, dir.Path)
		if err != nil {
			return err
		}
		survivor := survivorOf(s)
		survivor.Dir = dir.Name
		r.stopped, survivors = append(r.stopped, s), append(survivors, survivor)
	}
	r.Plan, err = recovery.NewPlan(ctx, survivors, opts)
	return err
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
