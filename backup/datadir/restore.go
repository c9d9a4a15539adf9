// Package datadir builds a member's data directory from other data: a snapshot, a backup, etcd's
// directory, or the directories that survive the loss of a cluster. It also stores the marks that
// such a recovery needs, and writes the first rows of an empty directory ([Bootstrap]).
//
// It never opens a node, or replaces data in place: the new directory is built aside and then renamed.
package datadir

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/hawser-kv/hawser/backup"
	"github.com/hawser-kv/hawser/backup/archive"
	"github.com/hawser-kv/hawser/backup/etcdfile"
	"github.com/hawser-kv/hawser/internal/capacity/diskspace"
	"github.com/hawser-kv/hawser/internal/logging"
	"github.com/hawser-kv/hawser/internal/scratch"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/placement/planner"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/range/engine"
)

const (
	// restoreCacheBytes is the engine's cache during a restore, which reads each block once.
	restoreCacheBytes = 16 << 20
	// A restore leaves a quarter of the disk's reserve free of scratch files.
	reservePerMarginByte = 4
)

// Target describes the data directory that a restore creates.
type Target struct {
	// FS is nil for the disk.
	FS      vfs.FS
	Dir     string
	Founder Founder
	backup.RestoreOptions
	// FreeBytes replaces the check of the disk, for tests.
	FreeBytes func() (uint64, error)
}

func (t *Target) fs() vfs.FS { return cmp.Or(t.FS, vfs.Default) }

// Restored summarizes a finished restore.
type Restored struct {
	ClusterID, NodeID uint64
	Revision          int64
	Ranges, Leases    int
	// Keys and UnleasedKeys are as in backup.Restore.
	Keys, UnleasedKeys int64
	// Warnings are sentences for the operator.
	Warnings []string
	// UnknownLeases is as in backup.Restore.
	UnknownLeases []int64
}

// ErrNotEmpty means that the target of a restore holds files.
var ErrNotEmpty = engine.ErrNotEmpty

// Restore creates a data directory from an etcd snapshot. After an error the directory is as it was.
func Restore(ctx context.Context, path string, target Target) (Restored, error) {
	file, err := os.Open(path)
	if err != nil {
		return Restored{}, err
	}
	defer file.Close()
	snapshot, err := etcdfile.ReadOptions{SkipVersionCheck: target.SkipVersionCheck}.ReadFile(file)
	if err != nil {
		return Restored{}, fmt.Errorf("%s: %w", path, err)
	}
	return newJob(target, backup.NewRestore, snapshot).create(ctx, path)
}

// RestoreBackup is Restore for one revision of a backup.
func RestoreBackup(ctx context.Context, point *archive.Point, target Target) (Restored, error) {
	return newJob(target, backup.NewPointRestore, point).create(ctx, "backup "+point.File().Backup)
}

// restoreJob builds one member's data directory.
type restoreJob struct {
	Target
	// read verifies the data.
	read func(context.Context, scratch.Space, backup.RestoreOptions) (*backup.Restore, error)
	// division is set by read.
	division division
	// source identifies an imported etcd data directory.
	source string
}

// newJob returns the job that restores a snapshot, a point of a backup or a state.
func newJob[Data any](target Target, read func(context.Context, Data, scratch.Space, backup.RestoreOptions) (*backup.Restore, error), data Data) *restoreJob {
	return &restoreJob{Target: target, read: func(ctx context.Context, space scratch.Space, opts backup.RestoreOptions) (*backup.Restore, error) {
		return read(ctx, data, space, opts)
	}}
}

// AnyCluster accepts every cluster ID.
func AnyCluster(uint64) error { return nil }

// create builds a directory that is missing or empty. what names the source in errors.
func (j *restoreJob) create(ctx context.Context, what string) (Restored, error) {
	staging, err := engine.BeginRestore(j.fs(), j.Dir)
	if err != nil {
		return Restored{}, err
	}
	restored, err := j.run(ctx, staging, AnyCluster)
	if err != nil {
		err = fmt.Errorf("restore %s: %w", what, err)
	}
	return restored, err
}

// run commits or aborts staging. It also aborts it if the engine ends the process. accept may reject the cluster ID.
func (j *restoreJob) run(ctx context.Context, staging *engine.Staging, accept func(clusterID uint64) error) (Restored, error) {
	removeHook := logging.OnFatal(func(error) { _ = staging.Abort() }) // Whatever remains is marked as unfinished.
	restored, err := j.build(ctx, staging.Dir())
	removeHook()
	if err == nil {
		err = accept(restored.ClusterID)
	}
	if err == nil {
		err = staging.Commit(j.source)
	}
	if err != nil {
		return Restored{}, errors.Join(err, staging.Abort())
	}
	return restored, nil
}

// build creates the member's directory, with its share of the data.
func (j *restoreJob) build(ctx context.Context, dir string) (Restored, error) {
	if err := j.Founder.founding().Check(j.Founder.NodeID); err != nil {
		return Restored{}, fmt.Errorf("a new cluster: %w", err)
	}
	space := ScratchSpace(j.fs(), dir, j.FreeBytes)
	if err := space.Require(0); err != nil {
		return Restored{}, err
	}
	opts := j.RestoreOptions
	opts.Divide = func(c *placementpb.Configuration, data []planner.KeyBytes) []backup.Share {
		j.division = j.Founder.divide(c, data)
		return j.division.sharesOf(j.Founder.NodeID)
	}
	opts.HoldsAll = j.Founder.allHoldAll
	r, err := j.read(ctx, space, opts)
	if err != nil {
		return Restored{}, err
	}
	defer r.Close()
	clusterID, nodeID := j.Founder.clusterID(r.Fingerprint, j.division), j.Founder.NodeID
	e, err := engine.Open(engine.Standalone(engine.Config{
		FS: j.fs(), Dir: dir, CacheBytes: restoreCacheBytes,
		NewIDs: func() (uint64, uint64) { return clusterID, nodeID },
	}))
	if err != nil {
		return Restored{}, err
	}
	defer e.Hurry()()
	if err := errors.Join(e.Fault.Write(func() error { return j.fill(ctx, e, r) }), e.Close()); err != nil {
		return Restored{}, err
	}
	return Restored{
		ClusterID: clusterID, NodeID: nodeID, Revision: r.Meta.Revision,
		Ranges: len(r.Boundaries) + 1, Leases: len(r.Meta.Leases), Keys: r.Keys, UnleasedKeys: r.Unleased,
		Warnings: append(r.Warnings, j.division.warnings(r.Meta.Configuration.GetSettings().GetRules())...), UnknownLeases: r.UnknownLeases,
	}, nil
}

// ScratchSpace returns the place for the temporary files of a data directory. free may be nil.
func ScratchSpace(fs vfs.FS, dir string, free func() (uint64, error)) scratch.Space {
	if fs != vfs.Default {
		dir = os.TempDir() // Scratch files are real ones.
	}
	usage, _ := vfs.Default.GetDiskUsage(dir) // A volume of unknown size counts as large.
	return scratch.Space{Dir: dir, Reserve: int64(diskspace.ReserveOf(usage.TotalBytes) / reservePerMarginByte), Free: free}
}

// fill loads the member's share into a new engine, writes the rows of the founder and completes it.
func (j *restoreJob) fill(ctx context.Context, e *engine.Engine, r *backup.Restore) error {
	store, err := mvcc.Open(e.DB, mvcc.NoHost, mvcc.Options{})
	if err != nil {
		return err
	}
	if err := cmp.Or(r.Load(ctx, j.fs(), e, store), store.Close()); err != nil {
		return err
	}
	if err := j.Founder.writeRestored(e, r, j.division); err != nil {
		return err
	}
	return e.Complete()
}
