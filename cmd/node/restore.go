package node

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"slices"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/backup"
	"github.com/hawser-kv/hawser/backup/archive"
	"github.com/hawser-kv/hawser/backup/etcdfile"
	"github.com/hawser-kv/hawser/backup/scratch"
	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/placement/meta"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/range/engine"
	"github.com/hawser-kv/hawser/range/keys"
	"github.com/hawser-kv/hawser/range/raftlog"
	"github.com/hawser-kv/hawser/range/replica"
)

// restoreCacheBytes is the engine's cache during a restore, which reads each block once.
const restoreCacheBytes = 16 << 20

// RestoreConfig describes the member that a restore creates.
type RestoreConfig struct {
	// Config supplies Name, DataDir, Replicas and the --initial-* settings.
	config.Config
	backup.RestoreOptions
	// FreeBytes replaces the check of the disk, for tests.
	FreeBytes func() (uint64, error)
}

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

// Restore creates the data directory of a founder of a new cluster from an etcd snapshot. After an
// error the directory is as it was.
func Restore(ctx context.Context, path string, cfg RestoreConfig) (Restored, error) {
	file, err := os.Open(path)
	if err != nil {
		return Restored{}, err
	}
	defer file.Close()
	snapshot, err := etcdfile.ReadFile(file)
	if err != nil {
		return Restored{}, fmt.Errorf("%s: %w", path, err)
	}
	job := restoreJob{cfg: cfg, snapshot: snapshot}
	return job.found(ctx, path)
}

// RestoreBackup is Restore for one revision of a backup.
func RestoreBackup(ctx context.Context, point *archive.Point, cfg RestoreConfig) (Restored, error) {
	job := restoreJob{cfg: cfg, point: point}
	return job.found(ctx, "backup "+point.File().Backup)
}

// ErrDataDirNotEmpty means that the target of a restore holds files.
var ErrDataDirNotEmpty = engine.ErrNotEmpty

// found builds the founder that j.cfg describes. what names the source in errors.
func (j *restoreJob) found(ctx context.Context, what string) (Restored, error) {
	j.cfg.EnsureDefaults()
	cluster, err := j.cfg.Cluster()
	if err != nil {
		return Restored{}, err
	}
	staging, err := engine.BeginRestore(vfs.Default, j.cfg.DataDir)
	if err != nil {
		return Restored{}, err
	}
	_, j.nodeID = idsOf(cluster, j.cfg.Name)()
	j.founding = foundingOf(cluster, j.cfg.Replicas)
	restored, err := j.run(ctx, staging)
	if err != nil {
		err = fmt.Errorf("restore %s: %w", what, err)
	}
	return restored, err
}

// restoreJob builds one member's data directory.
type restoreJob struct {
	cfg RestoreConfig
	// One of snapshot, point and state is set.
	snapshot *etcdfile.Reader
	point    *archive.Point
	state    *backup.State
	nodeID   uint64
	// founding is nil for a cluster of one node.
	founding *placementpb.Founding
	// source identifies an imported etcd data directory.
	source string
}

// run commits or aborts staging.
func (j *restoreJob) run(ctx context.Context, staging *engine.Staging) (Restored, error) {
	restored, err := j.build(ctx, staging.Dir())
	if err == nil {
		err = staging.Commit(j.source)
	}
	if err != nil {
		return Restored{}, errors.Join(err, staging.Abort())
	}
	return restored, nil
}

func (j *restoreJob) build(ctx context.Context, dir string) (Restored, error) {
	f := alone(j.nodeID)
	if j.founding != nil {
		f = founding{j.founding}
	}
	if err := f.check(j.nodeID); err != nil {
		return Restored{}, fmt.Errorf("a new cluster: %w", err)
	}
	space := scratch.Space{Dir: dir, Reserve: scratchMarginBytes, Free: j.cfg.FreeBytes}
	if err := space.Require(0); err != nil {
		return Restored{}, err
	}
	r, err := j.read(ctx, space)
	if err != nil {
		return Restored{}, err
	}
	defer r.Close()
	clusterID := restoredClusterID(f, r.Fingerprint)
	e, err := engine.Open(engine.Config{
		FS: vfs.Default, Dir: dir, CacheBytes: restoreCacheBytes, Logger: zap.NewNop(),
		NewIDs: func() (uint64, uint64) { return clusterID, j.nodeID },
	})
	if err != nil {
		return Restored{}, err
	}
	defer e.Hurry()()
	if err := errors.Join(e.Fault.Write(func() error { return fillEngine(ctx, e, f, r) }), e.Close()); err != nil {
		return Restored{}, err
	}
	return Restored{
		ClusterID: clusterID, NodeID: j.nodeID, Revision: r.Meta.Revision,
		Ranges: len(r.Boundaries) + 1, Leases: len(r.Meta.Leases), Keys: r.Keys, UnleasedKeys: r.Unleased,
		Warnings: r.Warnings, UnknownLeases: r.UnknownLeases,
	}, nil
}

func (j *restoreJob) read(ctx context.Context, space scratch.Space) (*backup.Restore, error) {
	if j.state != nil {
		return backup.NewStateRestore(ctx, j.state, space, j.cfg.RestoreOptions)
	}
	if j.point != nil {
		return backup.NewPointRestore(ctx, j.point, space, j.cfg.RestoreOptions)
	}
	return backup.NewRestore(ctx, j.snapshot, space, j.cfg.RestoreOptions)
}

// restoredClusterID depends on the members and on the data. All founders start at the same Raft
// index, so members with different data must not take each other for one cluster.
func restoredClusterID(f founding, fingerprint [sha256.Size]byte) uint64 {
	b := fingerprint[:]
	for _, n := range append(f.ids(), uint64(f.replicas())) {
		b = binary.BigEndian.AppendUint64(b, n)
	}
	sum := sha256.Sum256(b)
	return max(binary.BigEndian.Uint64(sum[:])>>1, 1)
}

// fillEngine loads the data into a new engine, writes the rows of a founder and completes it.
func fillEngine(ctx context.Context, e *engine.Engine, f founding, r *backup.Restore) error {
	store, err := mvcc.Open(e.DB, mvcc.Options{SeparatesValues: e.SeparatesValues})
	if err != nil {
		return err
	}
	var target *backup.Target
	if slices.ContainsFunc(f.firstReplicas(), func(x *rangepb.Replica) bool { return x.NodeId == e.Identity.NodeID }) {
		target = &backup.Target{DB: e.DB, Options: e.Options, Store: store, FS: vfs.Default, Dir: e.Dir()}
	}
	if err := cmp.Or(r.Load(ctx, target), store.Close()); err != nil {
		return err
	}
	b := e.DB.NewBatch()
	defer b.Close()
	if err := stageRestoredFounder(e, b, f, r); err != nil {
		return err
	}
	if err := b.Commit(pebble.Sync); err != nil {
		return err
	}
	return e.Complete()
}

// stageRestoredFounder is Core.begin for a cluster that starts at a snapshot's revision.
func stageRestoredFounder(e *engine.Engine, b *pebble.Batch, f founding, r *backup.Restore) error {
	first := f.firstRanges(e.Identity.ClusterID, r.Boundaries)
	for _, d := range first.Ranges[1:] {
		d.AutomaticStart = true
	}
	if f.bootstrapsMeta(e.Identity.NodeID) {
		if err := errors.Join(raftlog.Bootstrap(e.DB, b, keys.MetaGroupID, f.metaReplicas(), nil), meta.StageRestored(b, first, &r.Meta)); err != nil {
			return err
		}
	}
	if f.several() {
		if err := f.stage(b); err != nil {
			return err
		}
	}
	for _, d := range first.Ranges {
		if _, err := replica.Stage(e.DB, b, e.Identity.NodeID, d, r.Meta.Revision); err != nil {
			return err
		}
	}
	return nil
}
