package engine

import (
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"

	"github.com/cockroachdb/pebble/v2/vfs"
	"go.uber.org/zap"
)

// Names in a data directory. The engine has a directory of its own, so that
// nothing of ours is taken for a file of Pebble's.
const (
	lockFile     = "LOCK"
	identityFile = "HAWSER"
	engineDir    = "engine"
	// snapshotDir has snapshots of other nodes that are being received: nothing that a
	// start needs.
	snapshotDir = "snapshots"
	// newFile is there while the engine is being made, until Engine.Complete: an
	// engine that is not whole is then what a crash has left of the first start.
	newFile = "NEW"
	// fixturesDir has the certificates that --auto-tls generates, as in etcd.
	fixturesDir = "fixtures"
	etcdDir     = "member" // what etcd keeps in its data directory
)

// dataDir is a data directory that this process has locked.
type dataDir struct {
	fs   vfs.FS
	path string
	lock io.Closer
	log  *zap.Logger
	id   Identity
	// isNew: the engine was never complete.
	isNew bool
	// firstLog is the number of the first of the engine's logs that is needed.
	firstLog uint64
	// created is nil if the directory had an identity or an engine already.
	created *creation
}

// openDataDir locks a data directory and finds out whose it is; an empty or
// missing one gets the identity that newID makes, or is refused with ErrNoData if
// newID is nil.
func openDataDir(fs vfs.FS, path string, log *zap.Logger, newID func() Identity) (_ *dataDir, err error) {
	existed := pathExists(fs, path)
	if err := makeDir(fs, path); err != nil {
		return nil, fmt.Errorf("data directory %s: %w", path, err)
	}
	path = resolveLinks(fs, path)
	if err := makePrivate(fs, path, log); err != nil {
		return nil, err
	}
	// A directory that is refused gets no lock file. If it has one, a restore may still be running.
	entries, err := listDataDir(fs, path, zap.NewNop())
	if err != nil && !slices.Contains(entries, lockFile) {
		return nil, err
	}
	lock, err := lockDataDir(fs, path)
	if err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, lock.Close())
		}
	}()
	// The last holder of the lock may have filled the directory meanwhile.
	names, err := listDataDir(fs, path, log)
	if err != nil {
		return nil, err
	}
	d := &dataDir{fs: fs, path: path, lock: lock, log: log, isNew: slices.Contains(names, newFile)}
	if slices.Contains(names, identityFile) {
		return d, d.check(true)
	}
	if newID == nil {
		return nil, fmt.Errorf("%s: %w", path, ErrNoData)
	}
	d.created = &creation{fs: fs, path: path, existed: existed, entries: entries}
	d.id = newID().sealed()
	d.isNew = true
	return d, errors.Join(replaceFile(fs, path, newFile, nil), writeIdentity(fs, path, d.id))
}

// listDataDir returns the entries of a data directory, and an error too if they rule out a start.
// It logs those that it does not recognize.
func listDataDir(fs vfs.FS, path string, log *zap.Logger) ([]string, error) {
	names, err := fs.List(path)
	if err != nil {
		return nil, fmt.Errorf("data directory %s: %w", path, err)
	}
	has := func(name string) bool { return slices.Contains(names, name) }
	switch {
	case has(identityFile):
	case has(etcdDir):
		return names, fmt.Errorf("%s: %w", path, ErrEtcdData)
	case has(stagingDir):
		return names, fmt.Errorf("%s: %w", path, ErrRestoreInterrupted)
	case has(engineDir):
		return names, fmt.Errorf("%s: the file %s is missing: %w", path, identityFile, ErrDamaged)
	}
	known := []string{stagingDir, importedFile, lockFile, identityFile, identityFile + ".tmp", newFile, newFile + ".tmp", engineDir, snapshotDir, fixturesDir, ForcedFile, retiredDir, promiseFile, promiseFile + ".tmp"}
	if has(importedFile) {
		known = append(known, etcdDir)
	}
	for _, n := range slices.Sorted(slices.Values(names)) {
		if !slices.Contains(known, n) && !strings.HasPrefix(n, keptPrefix) {
			log.Warn("found an unrecognized file in the data directory", zap.String("data-dir", path), zap.String("name", n))
		}
	}
	return names, nil
}

// check reads the identity, and refuses a directory whose engine is not what was written. If that is to be
// written to, it must also have room for a start.
func (d *dataDir) check(writing bool) (err error) {
	if d.id, err = readIdentity(d.fs, d.path); err != nil {
		return err
	}
	if err := d.checkEngineFile(); err != nil {
		return err
	}
	exists, firstLog, err := d.checkManifest()
	switch {
	case err != nil || !exists && d.isNew:
		return err
	case !exists:
		return fmt.Errorf("%s: the engine's manifest is missing in %s: %w", d.path, d.enginePath(), ErrDamaged)
	}
	d.firstLog = firstLog
	logs, err := listLogs(d.fs, d.enginePath())
	if err != nil {
		return fmt.Errorf("%s: %w", d.path, err)
	}
	if err = d.checkLogs(logs, firstLog); writing {
		err = errors.Join(err, d.checkRoom(logs))
	}
	return err
}

// complete says durably that the engine is whole.
func (d *dataDir) complete() error {
	if !d.isNew {
		return nil
	}
	if err := errors.Join(d.fs.Remove(d.fs.PathJoin(d.path, newFile)), syncDir(d.fs, d.path)); err != nil {
		return fmt.Errorf("%s: %w", d.path, err)
	}
	d.isNew = false
	return nil
}

// makeDir makes a directory that survives a crash: each new name is synced in
// the directory that holds it.
func makeDir(fs vfs.FS, path string) error {
	var parents []string
	for p := path; !pathExists(fs, p) && fs.PathDir(p) != p; p = fs.PathDir(p) {
		parents = append(parents, fs.PathDir(p))
	}
	if err := fs.MkdirAll(path, 0o700); err != nil {
		return err
	}
	for _, p := range parents {
		if err := syncDir(fs, p); err != nil {
			return err
		}
	}
	return nil
}

// makePrivate takes from others the right to read a directory (etcd's rule, and
// CVE-2020-15113), where the file system has permissions. A volume may belong to
// somebody else, who gave this process the right to write: then, as in etcd, that
// is no reason not to serve.
func makePrivate(fs vfs.FS, path string, log *zap.Logger) error {
	if fs != vfs.Default {
		return nil
	}
	info, err := os.Stat(path)
	if err != nil {
		return fmt.Errorf("data directory %s: %w", path, err)
	}
	if info.Mode().Perm()&0o077 == 0 {
		return nil
	}
	if err := os.Chmod(path, 0o700); err != nil {
		log.Warn("data directory is readable by other users, and its permissions cannot be changed", zap.String("data-dir", path), zap.Error(err))
	}
	return nil
}

func (d *dataDir) enginePath() string { return d.fs.PathJoin(d.path, engineDir) }

func (d *dataDir) close() error { return d.lock.Close() }
