package datadir

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/cockroachdb/pebble/v2/vfs"
	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/backup"
	"github.com/hawser-kv/hawser/backup/recovery"
	"github.com/hawser-kv/hawser/internal/risk"
	"github.com/hawser-kv/hawser/placement/membership"
	"github.com/hawser-kv/hawser/placement/meta"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/range/engine"
	"github.com/hawser-kv/hawser/range/raftlog"
)

// rearmAdvice ends the warning about an ignored --force-new-cluster.
const rearmAdvice = "remove the flag; to use it again, delete the marker file or start once without the flag"

// Force carries out --force-new-cluster.
//
// The flag may be left in a manifest, and must not split the cluster then. So it acts once: a node
// that has started with it ignores it until it has been started without it.
type Force struct {
	DataDir string
	// Requested is the flag.
	Requested bool
	// Consent is the risks that the other flags accept.
	Consent risk.Consent
	// MajorityRuns reports whether a stopped member and those of its peers that answer could form a quorum.
	MajorityRuns func(ctx context.Context, self engine.Identity, members *placementpb.NodeList) (bool, error)
	Logger       *zap.Logger

	// Forced is set once Run has built a new cluster.
	Forced bool
}

// Run is called at every start, before the node opens its data.
func (f *Force) Run(ctx context.Context) error {
	dir := f.DataDir
	if err := engine.FinishReplace(vfs.Default, dir); err != nil {
		return err
	}
	marker := f.marker()
	_, err := os.Stat(marker)
	switch used := err == nil; {
	case !f.Requested && used:
		return os.Remove(marker)
	case !f.Requested, !engine.HasData(vfs.Default, dir):
		return nil
	case used:
		f.Logger.Warn("ignoring --force-new-cluster because it has been used on this data directory; "+rearmAdvice, zap.String("marker", marker))
		return nil
	}
	stopped, err := engine.OpenStopped(vfs.Default, dir)
	if err != nil {
		return err
	}
	if err = errors.Join(f.leaveOthers(ctx, stopped), stopped.Close()); err != nil {
		return fmt.Errorf("--force-new-cluster: %w", err)
	}
	return nil
}

func (f *Force) marker() string { return filepath.Join(f.DataDir, engine.ForcedFile) }

// Disarm records a start with --force-new-cluster, whether or not the flag had an effect.
// Otherwise members that restart together would each find no majority and force a cluster.
func (f *Force) Disarm() {
	if !f.Requested {
		return
	}
	if err := createDurably(f.marker()); err != nil {
		f.Logger.Warn("failed to record that --force-new-cluster was used; remove the flag before the next start", zap.Error(err))
	}
}

func createDurably(path string) error {
	if err := os.WriteFile(path, nil, 0o600); err != nil {
		return err
	}
	dir, err := os.Open(filepath.Dir(path))
	if err != nil {
		return err
	}
	return errors.Join(dir.Sync(), dir.Close())
}

// leaveOthers makes the data that of a cluster of this node alone, unless its cluster is alive.
func (f *Force) leaveOthers(ctx context.Context, stopped *engine.Stopped) error {
	members, err := StoredMembers(stopped)
	if err != nil {
		return err
	}
	if len(members.Nodes) <= 1 {
		return nil
	}
	f.Logger.Info("checking whether the other members are running", zap.Int("members", len(members.Nodes)))
	alive, err := f.MajorityRuns(ctx, stopped.Identity, members)
	if err != nil {
		return err
	}
	if alive {
		f.Logger.Warn("ignoring --force-new-cluster because a majority of the members is running; "+rearmAdvice, zap.String("marker", f.marker()))
	}
	if alive || ctx.Err() != nil {
		return ctx.Err()
	}
	plan, err := recovery.NewPlan(ctx, []recovery.Survivor{survivorOf(stopped)}, recovery.Options{Consent: f.Consent})
	if err != nil {
		return err
	}
	state, err := plan.State(ctx)
	if err != nil {
		return fmt.Errorf("%w; the data is unchanged", err)
	}
	f.Logger.Warn("building a new cluster from this member's data; writes that only other members have are lost",
		zap.Int64("last-kept-revision", plan.Revision), zap.Int64("proven-revision", plan.Proven), zap.Int64("newest-revision", plan.Newest),
		zap.Int64("dropped-changes", plan.Dropped), zap.Int64("keys", plan.Keys), zap.Strings("warnings", plan.Warnings))
	job := newJob(Target{Founder: Founder{NodeID: stopped.Identity.NodeID}, RestoreOptions: backup.RestoreOptions{BumpAtStart: true}}, backup.NewSourceRestore, state)
	var restored Restored
	kept, err := stopped.Replace(func(dir string) (err error) {
		restored, err = job.build(ctx, dir)
		return err
	})
	if err != nil {
		return err
	}
	f.Forced = true
	f.Logger.Warn("forced a new cluster; remove --force-new-cluster, and delete the old data once you no longer need it",
		zap.Stringer("cluster-id", placementpb.NodeID(restored.ClusterID)), zap.String("old-data", kept))
	return nil
}

// StoredMembers returns the newest member list in a stopped node's data.
func StoredMembers(s *engine.Stopped) (*placementpb.NodeList, error) {
	f, _, err := membership.ReadFounding(s.DB, s.Identity.NodeID)
	if errors.As(err, new(*meta.CorruptError)) {
		err = fmt.Errorf("%w: %w", raftlog.ErrCorrupt, err)
	}
	state, stateErr := meta.Load(s.DB)
	record, recordErr := membership.OpenRecord(s.DB)
	if err := cmp.Or(err, stateErr, recordErr); err != nil {
		return nil, fmt.Errorf("%s: %w", s.Dir(), err)
	}
	if list := record.Newest(state.Members()); len(list.Nodes) > 0 && list.Generation() >= f.List().Generation() {
		return list, nil
	}
	return f.List(), nil
}
