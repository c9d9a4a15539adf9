package engine

import (
	"errors"
	"fmt"
	"os"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/mvcc"
)

const (
	// replacementDir holds the data directory that Replace builds.
	replacementDir = "recovering"
	// keptPrefix and a number name a data directory that Replace has set aside.
	keptPrefix = "before-recovery-"
	// ForcedFile says that the node has started with --force-new-cluster.
	ForcedFile = "FORCED"
	// stoppedCacheBytes is small because each block is read about once.
	stoppedCacheBytes = 8 << 20
)

// Stopped is the data directory of a node that does not run, locked and open for reading.
type Stopped struct {
	DB       *pebble.DB
	Identity Identity
	dir      *dataDir
}

// OpenStopped checks a data directory as Open does, but changes none of its data.
func OpenStopped(fs vfs.FS, path string) (_ *Stopped, err error) {
	if !HasData(fs, path) {
		return nil, fmt.Errorf("%s is not the data directory of a Hawser node: check the path", path)
	}
	d := &dataDir{fs: fs, path: path, log: zap.NewNop()}
	if d.lock, err = lockDataDir(fs, path); err != nil {
		return nil, err
	}
	s := &Stopped{dir: d}
	if err := Guard(s.open); err != nil {
		return nil, errors.Join(err, s.Close())
	}
	return s, nil
}

func (s *Stopped) open() (err error) {
	d := s.dir
	if err := d.check(false); err != nil {
		return err
	}
	log := newLogger(d.log)
	opts := mvcc.EngineOptions(&blobFS{FS: withEngineLock(d.fs), log: log})
	opts.ReadOnly, opts.CacheSize, opts.Logger = true, stoppedCacheBytes, log
	// The reader gets the error. Pebble's default would end the process.
	opts.EventListener = &pebble.EventListener{DataCorruption: func(pebble.DataCorruptionInfo) {}}
	if s.DB, err = pebble.Open(d.enginePath(), opts); err != nil {
		return explain(d.path, "open the engine", err)
	}
	s.Identity = d.id
	return nil
}

// Dir returns the data directory.
func (s *Stopped) Dir() string { return s.dir.path }

// Files returns the size of each file that OpenStopped may read, by its path in the data directory.
func (s *Stopped) Files() (map[string]int64, error) {
	fs := s.dir.fs
	names, err := fs.List(s.dir.enginePath())
	if err != nil {
		return nil, err
	}
	paths := []string{identityFile}
	for _, name := range names {
		paths = append(paths, fs.PathJoin(engineDir, name))
	}
	sizes := make(map[string]int64, len(paths))
	for _, path := range paths {
		info, err := fs.Stat(fs.PathJoin(s.dir.path, path))
		if err != nil {
			return nil, err
		}
		if !info.IsDir() {
			sizes[path] = info.Size()
		}
	}
	return sizes, nil
}

// Close closes the engine and unlocks the directory.
func (s *Stopped) Close() error { return errors.Join(s.closeDB(), s.dir.close()) }

func (s *Stopped) closeDB() error {
	db := s.DB
	if s.DB = nil; db == nil {
		return nil
	}
	return db.Close()
}

// Replace has build create a new data directory, and puts that in the place of this one. The old
// data stays whole in the subdirectory kept. DB is open during build, and closed afterwards.
// What root creates goes to the owner of the directory.
//
// Moving the old engine is the commit point. After a crash or an error, FinishReplace returns to the
// old data before that point and completes the new data after it. Until then, Open rejects the
// directory, in every release, unless it is wholly one of the two.
func (s *Stopped) Replace(build func(dir string) error) (kept string, err error) {
	fs, path := s.dir.fs, s.dir.path
	if err := finishReplace(fs, path); err != nil {
		return "", err
	}
	for n := 1; kept == "" || pathExists(fs, fs.PathJoin(kept, engineDir)); n++ {
		kept = fs.PathJoin(path, fmt.Sprint(keptPrefix, n))
	}
	dir := fs.PathJoin(path, replacementDir)
	for _, step := range []func() error{
		func() error { return makeDir(fs, dir) },
		func() error { return build(dir) },
		s.closeDB,
		func() error { return makeDir(fs, kept) },
		func() error { return writeIdentity(fs, kept, s.dir.id) },
		func() error { return giveToOwner(fs, path, replacementDir, lockFile, fs.PathBase(kept)) },
		func() error { return moveEntry(fs, engineDir, path, kept) },
	} {
		if err = step(); err != nil {
			break
		}
	}
	return kept, errors.Join(err, finishReplace(fs, path))
}

// FinishReplace completes or undoes an interrupted Replace, if there is one.
func FinishReplace(fs vfs.FS, path string) error {
	if !pathExists(fs, fs.PathJoin(path, replacementDir)) {
		return nil
	}
	lock, err := lockDataDir(fs, path)
	if err != nil {
		return err
	}
	return errors.Join(finishReplace(fs, path), lock.Close())
}

func finishReplace(fs vfs.FS, path string) error {
	dir := fs.PathJoin(path, replacementDir)
	_, err := fs.Stat(fs.PathJoin(path, engineDir))
	if errors.Is(err, os.ErrNotExist) {
		// The engine goes last, because its absence marks the work as unfinished.
		if err = moveEntry(fs, identityFile, dir, path); err == nil || errors.Is(err, os.ErrNotExist) {
			err = moveEntry(fs, engineDir, dir, path)
		}
	}
	if err == nil {
		err = fs.RemoveAll(dir)
	}
	if err != nil {
		return fmt.Errorf("%s: finish the recovery: %w", path, err)
	}
	return nil
}

// moveEntry durably moves a file or directory from one directory to another.
func moveEntry(fs vfs.FS, name, from, to string) error {
	if err := fs.Rename(fs.PathJoin(from, name), fs.PathJoin(to, name)); err != nil {
		return err
	}
	return errors.Join(syncDir(fs, to), syncDir(fs, from))
}

func pathExists(fs vfs.FS, path string) bool {
	_, err := fs.Stat(path)
	return err == nil
}

// removeEntries durably removes files or directories of a directory, one after the other.
func removeEntries(fs vfs.FS, dir string, names ...string) error {
	for _, name := range names {
		if err := errors.Join(fs.RemoveAll(fs.PathJoin(dir, name)), syncDir(fs, dir)); err != nil {
			return fmt.Errorf("%s: %w", dir, err)
		}
	}
	return nil
}
