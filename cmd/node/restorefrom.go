package node

import (
	"context"
	"fmt"
	"slices"

	"github.com/hawser-kv/hawser/backup/archive"
	"github.com/hawser-kv/hawser/backup/datadir"
	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/internal/capacity/diskspace"
	"github.com/hawser-kv/hawser/internal/textfile"
	"github.com/hawser-kv/hawser/placement/membership"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/range/engine"
)

// survivorAdvice is for a founder without data that finds members with data.
const survivorAdvice = "keep the other members' data directories, which may have writes that no backup has. " +
	"If a majority still has its data, replace this member (docs/reference/membership.md); " +
	"otherwise recover from the survivors with --force-new-cluster or 'hawser recover' (docs/recovery.md)"

func seedOf(n *process) datadir.Seed {
	flags := n.cfg.Backups
	return datadir.Seed{
		Backup: flags.RestoreBackup, Revision: flags.RestoreRevision, AllowEmpty: flags.RestoreAllowEmpty, Logger: n.log,
		KeepsHistory: flags.RestoreBump != nil && *flags.RestoreBump == 0, IgnoreNewest: flags.RestoreIgnoreNewest,
		Open: func(ctx context.Context) (l archive.Location, err error) {
			if l.Identities, err = readIdentities(flags.RestoreIdentityFile); err != nil {
				return l, fmt.Errorf("--restore-identity-file: %w", err)
			}
			l.Store, err = n.cfg.OpenBackups(ctx, flags.RestoreFrom)
			return l, err
		},
	}
}

func ofRestoreFrom(err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("--restore-from: %w", err)
}

// maxIdentityFileBytes is far above any list of keys.
const maxIdentityFileBytes = 1 << 20

func readIdentities(path string) (none archive.Identities, _ error) {
	if path == "" {
		return none, nil
	}
	text, err := textfile.Read(path, maxIdentityFileBytes)
	if err != nil {
		return none, err
	}
	return archive.ParseIdentities(string(text))
}

func seedTarget(n *process, founder datadir.Founder) datadir.Target {
	target := datadir.Target{FS: n.cfg.FS, Dir: n.cfg.DataDir, Founder: founder}
	target.AllowExposedKeys = n.cfg.Backups.AllowExposedKeys
	if bump := n.cfg.Backups.RestoreBump; bump != nil {
		target.BumpRevision = *bump
	} else {
		target.BumpAtStart = true
	}
	return target
}

// describeFounder tells the other nodes of --join what they need to give this one its share of a backup.
func describeFounder(c *Config, self *placementpb.FoundingMember) {
	var record placementpb.Node
	c.ApplyLabels(&record)
	disk, _ := c.FS.GetDiskUsage(c.DataDir) // If a size is unknown, all count as equal.
	usage := diskspace.Usage{Free: disk.AvailBytes, Quota: uint64(max(c.QuotaBackendBytes, 0))}
	self.Labels, self.Capacity = record.AllLabels(), usage.Size()
}

// restoreFounder carries out --restore-from on a node without data that founds the cluster of its
// --initial-* flags. Nobody chooses for these founders, so each compares its result with those that
// are running. The cluster ID depends on the data, which keeps apart any that this misses.
func restoreFounder(ctx context.Context, n *process, cluster config.Cluster) (err error) {
	c := &n.cfg
	if c.Backups.RestoreFrom == "" || len(cluster.Members) == 0 || c.InitialClusterState == config.ClusterExisting || engine.HasIdentity(c.FS, c.DataDir) {
		return nil
	}
	if len(cluster.Members) > 1 {
		if err := n.loadPeerTLS(); err != nil {
			return err
		}
	}
	founder, err := founderOf(&c.Config, cluster)
	if err != nil {
		return fmt.Errorf("--restore-%w", err)
	}
	seed := seedOf(n)
	for _, other := range runningFounders(ctx, n, cluster) {
		if other.Members.Removed(founder.NodeID) {
			return fmt.Errorf("this member was removed from cluster %x, which is running: add it as a new member (docs/reference/membership.md)", other.ClusterId)
		} else if other.Members.Get(founder.NodeID).Started() {
			return fmt.Errorf("this member has lost its data, and a member of its cluster %x is running: %s", other.ClusterId, survivorAdvice)
		}
		seed.Running = other.ClusterId
	}
	chosen, err := seed.Choose(ctx)
	if err != nil {
		return err
	}
	agrees := func(clusterID uint64) error {
		running := seed.Running // It counts even if its founders have stopped since.
		for _, other := range runningFounders(ctx, n, cluster) {
			if running = other.ClusterId; running == clusterID {
				break
			}
		}
		if running == 0 || running == clusterID {
			return nil
		}
		return fmt.Errorf("this node would found cluster %x, and the running founders belong to cluster %x. If they have just started from another backup, "+
			"give this node their flags and their revision as --restore-revision. If they have served clients, %s", clusterID, running, survivorAdvice)
	}
	if chosen == nil {
		return agrees(cluster.ID)
	}
	return seed.Restore(ctx, chosen, seedTarget(n, founder), agrees)
}

// runningFounders returns the answers of the other founders that are up.
func runningFounders(ctx context.Context, n *process, cluster config.Cluster) []membership.Answer {
	return slices.DeleteFunc(n.askOnce(ctx, peerURLsBeside(cluster, n.cfg.Name)), func(a membership.Answer) bool { return a.MemberDescription == nil })
}
