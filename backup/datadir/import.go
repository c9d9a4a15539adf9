package datadir

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/cockroachdb/pebble/v2/vfs"
	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/backup"
	"github.com/hawser-kv/hawser/backup/etcdfile"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/range/engine"
)

// hasEtcdData reports whether dir holds an etcd database.
func hasEtcdData(dir string) bool {
	_, err := os.Stat(etcdfile.DatabasePath(dir))
	return err == nil
}

// HasData reports whether a node has been initialized in a data directory on disk, or will be
// from etcd's files there.
func HasData(dir string) bool { return engine.HasData(vfs.Default, dir) || hasEtcdData(dir) }

// Import takes over the data directory of an etcd member.
type Import struct {
	DataDir string
	// Cluster returns the new cluster of etcd's members, nil for one. As in etcd, the directory
	// decides who they are, and the --initial-* flags do not.
	Cluster func([]etcdfile.Member) (*placementpb.Founding, error)
	// Name, InitialCluster and PeerURLs are the server's flags, which an error repeats as advice.
	Name, InitialCluster string
	PeerURLs             []string
	// AllowCorruptData is that of backup.RestoreOptions.
	AllowCorruptData bool
	Logger           *zap.Logger
}

// Run builds Hawser's files beside those of an etcd in the data directory, unless they exist
// already, and then sets etcd's database aside. It is called at every start.
func (c *Import) Run(ctx context.Context) error {
	if engine.HasIdentity(vfs.Default, c.DataDir) {
		return c.finish()
	}
	if !hasEtcdData(c.DataDir) {
		aside := engine.SetAsidePath(vfs.Default, c.DataDir)
		if _, err := os.Stat(aside); err != nil {
			return nil
		}
		return fmt.Errorf("%s was imported from etcd, and Hawser's files are missing: to start without data, empty the directory; "+
			"to import etcd's outdated data again, replace the file %s with %s",
			c.DataDir, filepath.Dir(etcdfile.DatabasePath(c.DataDir)), aside)
	}
	err := c.build(ctx)
	switch {
	case err == nil:
		return c.finish()
	case errors.Is(err, etcdfile.ErrUnsafe):
		return fmt.Errorf("%s: %w\nWith etcd running, take a snapshot. Then stop etcd, and restore the snapshot on every member:\n%s",
			c.DataDir, err, c.migrationCommands())
	case errors.Is(err, etcdfile.ErrNewerVersion):
		return fmt.Errorf("%w\nThat is a flag of 'hawser snapshot restore'. With etcd running, take a snapshot. "+
			"Then stop etcd, and restore the snapshot on every member, with the flag added:\n%s", err, c.migrationCommands())
	case errors.Is(err, etcdfile.ErrNotEtcd):
		return fmt.Errorf("%s: %w (its database cannot be read)", c.DataDir, engine.ErrEtcdData)
	}
	return fmt.Errorf("import the etcd data in %s: %w", c.DataDir, err)
}

func (c *Import) build(ctx context.Context) error {
	dir, err := etcdfile.ReadOptions{}.OpenDataDir(c.DataDir)
	if err != nil {
		return err
	}
	defer dir.Close()
	membership, err := dir.Membership()
	if err != nil {
		return err
	}
	opts := backup.RestoreOptions{SkipHashCheck: true, AllowCorruptData: c.AllowCorruptData, Progress: logProgress(c.Logger)}
	job := newJob(Target{Founder: Founder{NodeID: membership.Self}, RestoreOptions: opts}, backup.NewRestore, dir.Reader)
	if job.Founder.Cluster, err = c.Cluster(membership.Members); err != nil {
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
	restored, err := job.run(ctx, staging, AnyCluster)
	if err != nil {
		return err
	}
	c.Logger.Info("imported an etcd data directory; its member subdirectory is no longer used",
		zap.Int64("revision", restored.Revision), zap.Int64("keys", restored.Keys), zap.Int("ranges", restored.Ranges),
		zap.Int("leases", restored.Leases), zap.Int64("keys-with-unknown-lease", restored.UnleasedKeys))
	for _, warning := range restored.Warnings {
		c.Logger.Warn("imported data needs attention", zap.String("warning", warning))
	}
	return nil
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

// finish runs at every start on Hawser's files. It rejects a directory whose etcd files may be
// newer: etcd ran on them after the import, or a restore replaced them. Ignoring them would serve
// the wrong data. Otherwise it sets the imported database aside, which a crash or an earlier release
// may have left in place.
func (c *Import) finish() error {
	imported, err := engine.ReadImport(vfs.Default, c.DataDir)
	if err != nil {
		return err
	}
	// Any other error means that etcd's files are missing or of no use to anyone.
	switch dir, err := (etcdfile.ReadOptions{SkipVersionCheck: true}).OpenDataDir(c.DataDir); {
	case errors.Is(err, etcdfile.ErrUnsafe):
		return fmt.Errorf("%s: etcd is running on this data directory: stop it first", c.DataDir)
	case err == nil:
		defer dir.Close()
		if mayBeNewer(dir, imported) {
			return fmt.Errorf("%[1]s holds Hawser's data and etcd data that was not imported: to keep Hawser's, move %[2]s away; "+
				"to import etcd's, move everything else in %[1]s away", c.DataDir, filepath.Join(c.DataDir, "member"))
		}
	}
	if imported == nil || imported.Finished {
		return nil
	}
	// etcd's files may be on a read-only mount. That is no reason not to serve.
	if err := engine.FinishImport(vfs.Default, c.DataDir); err != nil {
		c.Logger.Warn("failed to set etcd's outdated database aside; a copy of it is not a backup",
			zap.String("path", etcdfile.DatabasePath(c.DataDir)), zap.Error(err))
	}
	return nil
}

// mayBeNewer reports whether etcd's files beside Hawser's may be the data that the operator wants.
func mayBeNewer(dir *etcdfile.DataDir, imported *engine.Import) bool {
	if imported == nil {
		// Earlier releases ignored etcd's files here, so only a restore counts.
		m, err := dir.Membership()
		return err == nil && m.Restored
	}
	if imported.Finished {
		return true
	}
	if now, err := dir.Signature(); err != nil || now == imported.Source {
		return false
	}
	// 'etcdutl hashkv' and 'etcdutl defrag' write to the database, but only etcd and a restore write
	// to the WAL.
	paths, err := dir.WALFiles()
	return err != nil || !dir.SameRevision(imported.Source) || slices.ContainsFunc(paths, func(path string) bool {
		info, err := os.Stat(path)
		return err != nil || info.ModTime().After(imported.Time)
	})
}

// migrationCommands returns the commands that move this member's data through a snapshot.
func (c *Import) migrationCommands() string {
	dir := filepath.Clean(c.DataDir)
	return fmt.Sprintf("  etcdctl snapshot save etcd.db\n  mv %s %s\n"+
		"  hawser snapshot restore etcd.db --data-dir %[1]s --name %[3]s --initial-cluster %s --initial-advertise-peer-urls %s",
		shellWord(dir), shellWord(dir+".old"), shellWord(c.Name), shellWord(c.InitialCluster),
		shellWord(strings.Join(c.PeerURLs, ",")))
}

// shellWord quotes text for a POSIX shell if it needs that.
func shellWord(text string) string {
	const plain = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789_-+=.,:/@"
	if text != "" && strings.Trim(text, plain) == "" {
		return text
	}
	return "'" + strings.ReplaceAll(text, "'", `'\''`) + "'"
}
