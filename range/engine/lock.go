package engine

import (
	"errors"
	"io"
	"os"
	"path/filepath"
	"syscall"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// lockDataDir gives the caller exclusive use of a data directory, or returns ErrInUse. It also
// tests the engine's lock, in case somebody has deleted the lock file or linked to the engine.
func lockDataDir(fs vfs.FS, path string) (io.Closer, error) {
	acquire := fs.Lock
	if fs == vfs.Default {
		acquire = lockByDescriptor
	}
	lock, err := acquire(fs.PathJoin(path, lockFile))
	if err != nil {
		return nil, lockError(path, err)
	}
	if fs == vfs.Default && engineIsOpen(fs.PathJoin(path, engineDir)) {
		return nil, errors.Join(lockError(path, syscall.EWOULDBLOCK), lock.Close())
	}
	return lock, nil
}

// engineIsOpen reports whether a running engine holds the lock of lockEngineDir.
func engineIsOpen(dir string) bool {
	lock, err := lockEngineDir(dir)
	if err == nil {
		_ = lock.Close() // Nothing was written.
	}
	return errors.Is(err, syscall.EWOULDBLOCK)
}

// descriptorLock belongs to an open file. Pebble's lock belongs to the process, so it does not
// exclude the same process, and ends when any code in the process closes any descriptor of the file.
type descriptorLock struct {
	file   *os.File
	unlock func(*os.File) error
}

// Close unlocks explicitly, because a child process shares the descriptor between fork and exec.
func (l descriptorLock) Close() error { return errors.Join(l.unlock(l.file), l.file.Close()) }

// lockByDescriptor locks a file, which it creates if necessary. The lock conflicts with Pebble's,
// which releases up to 0.6.0 take.
func lockByDescriptor(name string) (io.Closer, error) {
	file, err := os.OpenFile(name, os.O_RDWR|os.O_CREATE, 0o666)
	if err != nil {
		return nil, err
	}
	lock, err := lockOpenFile(file)
	if err != nil {
		return nil, errors.Join(err, file.Close())
	}
	// A failed restore or first start deletes the file before it unlocks.
	if !hasName(file, name) {
		return nil, errors.Join(errors.New("the lock file was just deleted"), lock.Close())
	}
	return lock, nil
}

func hasName(file *os.File, name string) bool {
	opened, err := file.Stat()
	if err != nil {
		return false
	}
	named, err := os.Stat(name)
	return err == nil && os.SameFile(opened, named)
}

// lockEngineDir locks the directory itself, which cannot be mistaken for a stale lock file.
func lockEngineDir(dir string) (io.Closer, error) {
	file, err := os.Open(dir)
	if err != nil {
		return nil, err
	}
	lock, err := flock(file)
	if err != nil {
		return nil, errors.Join(err, file.Close())
	}
	return lock, nil
}

func flock(file *os.File) (descriptorLock, error) {
	unlock := func(f *os.File) error { return syscall.Flock(int(f.Fd()), syscall.LOCK_UN) }
	return descriptorLock{file, unlock}, syscall.Flock(int(file.Fd()), syscall.LOCK_EX|syscall.LOCK_NB)
}

// withEngineLock returns the file system for Pebble. On the real disk, its Lock adds lockEngineDir.
func withEngineLock(fs vfs.FS) vfs.FS {
	if fs != vfs.Default {
		return fs
	}
	return engineLockFS{fs}
}

type engineLockFS struct{ vfs.FS }

func (fs engineLockFS) Lock(name string) (io.Closer, error) {
	dir, err := lockEngineDir(filepath.Dir(name))
	if errors.Is(err, syscall.EWOULDBLOCK) {
		return nil, ErrInUse
	}
	if err != nil { // Some network file systems cannot lock a directory.
		return lockByDescriptor(name)
	}
	file, err := lockByDescriptor(name)
	if err != nil {
		return nil, errors.Join(err, dir.Close())
	}
	return engineLock{dir, file}, nil
}

type engineLock struct{ dir, file io.Closer }

func (l engineLock) Close() error { return errors.Join(l.file.Close(), l.dir.Close()) }

// resolveLinks returns the path of a directory without symbolic links, so that an engine stays in
// the directory that it has locked when a link changes.
func resolveLinks(fs vfs.FS, path string) string {
	if fs != vfs.Default {
		return path
	}
	resolved, err := filepath.EvalSymlinks(filepath.Clean(path))
	if err != nil || resolved == filepath.Clean(path) {
		return path // Its first use reports the error.
	}
	return resolved
}
