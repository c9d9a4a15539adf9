package node

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"strings"

	"github.com/cockroachdb/pebble/v2/vfs"
	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/backup"
	"github.com/hawser-kv/hawser/backup/etcdfile"
	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/range/engine"
)

// hasEtcdData reports whether dir holds an etcd database.
func hasEtcdData(dir string) bool {
	_, err := os.Stat(etcdfile.DatabasePath(dir))
	return err == nil
}

// importEtcd builds Hawser's files beside those of an etcd in the data directory, unless they exist
// already. It never changes etcd's files.
func (c *Config) importEtcd(ctx context.Context) error {
	if !hasEtcdData(c.DataDir) {
		return nil
	}
	if engine.HasIdentity(vfs.Default, c.DataDir) {
		return checkEtcdUnchanged(c.DataDir)
	}
	err := c.runImport(ctx)
	switch {
	case err == nil:
		return nil
	case errors.Is(err, etcdfile.ErrUnsafe):
		return fmt.Errorf("%s: %w\nWith etcd running, take a snapshot. Then stop etcd, and restore the snapshot on every member:\n%s",
			c.DataDir, err, c.migrationCommands())
	case errors.Is(err, etcdfile.ErrNotEtcd):
		return fmt.Errorf("%s: %w (its database cannot be read)", c.DataDir, engine.ErrEtcdData)
	}
	return fmt.Errorf("import the etcd data in %s: %w", c.DataDir, err)
}

func (c *Config) runImport(ctx context.Context) error {
	dir, err := etcdfile.OpenDataDir(c.DataDir)
	if err != nil {
		return err
	}
	defer dir.Close()
	membership, err := dir.Membership()
	if err != nil {
		return err
	}
	job := restoreJob{snapshot: dir.Reader, nodeID: membership.Self}
	job.cfg.RestoreOptions = backup.RestoreOptions{SkipHashCheck: true, Progress: logProgress(c.Logger)}
	if job.founding, err = foundingOfEtcd(membership.Members, c.Replicas); err != nil {
		return err
	}
	if job.source, err = dir.Signature(); err != nil {
		return err
	}
	staging, err := engine.BeginImport(vfs.Default, c.DataDir)
	if err != nil {
		return err
	}
	c.Logger.Info("importing an etcd data directory", zap.String("data-dir", c.DataDir), zap.Int("members", len(membership.Members)))
	restored, err := job.run(ctx, staging)
	if err != nil {
		return err
	}
	c.Logger.Info("imported an etcd data directory; its member subdirectory is no longer used",
		zap.Int64("revision", restored.Revision), zap.Int64("keys", restored.Keys), zap.Int("ranges", restored.Ranges),
		zap.Int("leases", restored.Leases), zap.Int64("keys-with-unknown-lease", restored.UnleasedKeys))
	return nil
}

// foundingOfEtcd returns a new cluster of etcd's members. As in etcd, the directory decides who
// they are, and the --initial-* flags do not.
func foundingOfEtcd(members []etcdfile.Member, replicas int) (*placementpb.Founding, error) {
	var cluster config.Cluster
	for _, m := range members {
		member := config.Member{ID: m.ID, Name: m.Name}
		for _, text := range m.PeerURLs {
			u, err := url.Parse(text)
			if err != nil {
				return nil, fmt.Errorf("member %x: %w", m.ID, err)
			}
			member.PeerURLs = append(member.PeerURLs, *u)
		}
		cluster.Members = append(cluster.Members, member)
	}
	return foundingOf(cluster, replicas), nil
}

// logProgress logs each stage of an import in quarters.
func logProgress(log *zap.Logger) func(backup.Stage, float64) {
	logged := make(map[backup.Stage]int)
	return func(stage backup.Stage, fraction float64) {
		if quarters := int(4 * fraction); quarters > logged[stage] {
			logged[stage] = quarters
			log.Info("import progress", zap.String("stage", string(stage)), zap.Int("percent", 25*quarters))
		}
	}
}

// checkEtcdUnchanged rejects a directory whose etcd files may be newer than Hawser's: etcd ran on
// them after the import, or a restore replaced them. Ignoring them would serve the wrong data.
func checkEtcdUnchanged(path string) error {
	imported, err := engine.ImportedFrom(vfs.Default, path)
	if err != nil {
		return err
	}
	dir, err := etcdfile.OpenDataDir(path)
	if err == nil {
		defer dir.Close()
	}
	switch {
	case errors.Is(err, etcdfile.ErrUnsafe):
		return fmt.Errorf("%s: etcd is running on this data directory: stop it first", path)
	case err != nil:
		return nil // Unreadable files of etcd are of no use to anyone.
	case imported == "":
		// Earlier releases ignored etcd's files here, so only a restore counts.
		if m, err := dir.Membership(); err != nil || !m.Restored {
			return nil
		}
	default:
		if now, err := dir.Signature(); err != nil || now == imported {
			return nil
		}
	}
	return fmt.Errorf("%[1]s holds Hawser's data and etcd data that was not imported: to keep Hawser's, move %[2]s away; "+
		"to import etcd's, move everything else in %[1]s away", path, filepath.Join(path, "member"))
}

// migrationCommands returns the commands that move this member's data through a snapshot.
func (c *Config) migrationCommands() string {
	dir := filepath.Clean(c.DataDir)
	return fmt.Sprintf("  etcdctl snapshot save etcd.db\n  mv %s %s\n"+
		"  hawser snapshot restore etcd.db --data-dir %[1]s --name %[3]s --initial-cluster %s --initial-advertise-peer-urls %s",
		shellWord(dir), shellWord(dir+".old"), shellWord(c.Name), shellWord(c.InitialCluster),
		shellWord(strings.Join(urlStrings(c.InitialAdvertisePeerURLs), ",")))
}

// shellWord quotes text for a POSIX shell if it needs that.
func shellWord(text string) string {
	const plain = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789_-+=.,:/@"
	if text != "" && strings.Trim(text, plain) == "" {
		return text
	}
	return "'" + strings.ReplaceAll(text, "'", `'\''`) + "'"
}
