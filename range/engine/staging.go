package engine

import (
	"errors"
	"fmt"
	"io"
	"os"
	"slices"

	"github.com/cockroachdb/pebble/v2/vfs"
	"go.uber.org/zap"
)

const (
	// stagingDir holds a data directory that a restore or an import is building.
	stagingDir = "restoring"
	// importedFile identifies the etcd database from which the directory was imported.
	importedFile = "IMPORTED"
)

var (
	// ErrNotEmpty means that the target of a restore holds files.
	ErrNotEmpty = errors.New("the data directory is not empty: move it aside, or choose another --data-dir")
	// ErrRestoreInterrupted means that a restore into the directory did not finish.
	ErrRestoreInterrupted = errors.New("a restore into the data directory did not finish: delete the directory and restore again")
)

// Staging builds a data directory inside its final place, which may be a mount point. Open rejects
// that place until Commit.
type Staging struct {
	fs   vfs.FS
	path string
	lock io.Closer
	// created is true if path did not exist.
	created bool
}

// BeginRestore locks an empty or missing data directory for a restore.
func BeginRestore(fs vfs.FS, path string) (*Staging, error) {
	return beginStaging(fs, path, func(name string) bool {
		// A node that restores at its first start may have generated certificates, moved data aside or
		// begun a bootstrap.
		return !slices.Contains([]string{lockFile, "lost+found", fixturesDir, retiredDir, promiseFile, promiseFile + ".tmp"}, name)
	})
}

// BeginImport locks an etcd data directory for an import, and removes the remains of an
// interrupted one.
func BeginImport(fs vfs.FS, path string) (*Staging, error) {
	interrupted := pathExists(fs, fs.PathJoin(path, stagingDir))
	return beginStaging(fs, path, func(name string) bool { return name == identityFile || name == engineDir && !interrupted })
}

func beginStaging(fs vfs.FS, path string, inTheWay func(name string) bool) (*Staging, error) {
	_, err := fs.Stat(path)
	s := &Staging{fs: fs, path: path, created: errors.Is(err, os.ErrNotExist)}
	check := func() error {
		names, err := fs.List(path)
		if err == nil && slices.ContainsFunc(names, inTheWay) {
			err = ErrNotEmpty
		}
		return err
	}
	if err = makeDir(fs, path); err == nil {
		err = check()
	}
	if err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	if s.lock, err = lockDataDir(fs, path); err != nil {
		return nil, err
	}
	// Another process may have filled the directory before the lock was taken.
	if err := check(); err != nil {
		return nil, errors.Join(fmt.Errorf("%s: %w", path, err), s.lock.Close())
	}
	if err := errors.Join(makePrivate(fs, path, zap.NewNop()), s.clear(), makeDir(fs, s.Dir())); err != nil {
		return nil, errors.Join(err, s.Abort())
	}
	return s, nil
}

// Dir is the data directory to build.
func (s *Staging) Dir() string { return s.fs.PathJoin(s.path, stagingDir) }

// clear removes what was built. The staging directory goes last, because it marks the rest as
// incomplete.
func (s *Staging) clear() error {
	for _, name := range []string{engineDir, importedFile, importedFile + ".tmp", stagingDir} {
		if err := s.fs.RemoveAll(s.fs.PathJoin(s.path, name)); err != nil {
			return err
		}
	}
	return nil
}

// Commit moves the closed engine into place and unlocks the directory. source, unless empty, is
// what ReadImport returns later. After an error, call Abort.
func (s *Staging) Commit(source string) error {
	if source != "" {
		if err := replaceFile(s.fs, s.path, importedFile, []byte(source)); err != nil {
			return err
		}
	}
	if err := giveToOwner(s.fs, s.path, stagingDir, lockFile, importedFile); err != nil {
		return err
	}
	// The identity file is the commit point.
	for _, name := range []string{engineDir, identityFile} {
		if err := moveEntry(s.fs, name, s.Dir(), s.path); err != nil {
			return err
		}
	}
	// The data is in place. Open ignores what remains of the staging directory.
	_, _ = s.fs.RemoveAll(s.Dir()), s.lock.Close()
	return nil
}

// Abort leaves the directory as it was found.
func (s *Staging) Abort() error {
	err := s.fs.RemoveAll(s.fs.PathJoin(s.path, identityFile))
	if err == nil {
		err = s.clear()
	}
	err = errors.Join(err, s.fs.Remove(s.fs.PathJoin(s.path, lockFile)), s.lock.Close())
	if err == nil && s.created {
		err = s.fs.Remove(s.path)
	}
	return err
}

// HasIdentity reports whether dir is a Hawser data directory, complete or not.
func HasIdentity(fs vfs.FS, dir string) bool { return pathExists(fs, fs.PathJoin(dir, identityFile)) }
