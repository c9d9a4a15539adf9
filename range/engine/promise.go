package engine

import (
	"fmt"
	"math"
	"sync"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// promiseFile holds what a node with --join has promised before it had data.
const promiseFile = "PROMISE"

// PromiseFile is that file, in a data directory that this process has locked.
type PromiseFile struct {
	fs   vfs.FS
	path string
	// Close unlocks the directory. It may be called again.
	Close func() error
}

// LockPromise locks a data directory, which it creates if necessary.
func LockPromise(fs vfs.FS, path string) (*PromiseFile, error) {
	if err := makeDir(fs, path); err != nil {
		return nil, fmt.Errorf("data directory %s: %w", path, err)
	}
	lock, err := lockDataDir(fs, path)
	if err != nil {
		return nil, err
	}
	return &PromiseFile{fs: fs, path: path, Close: sync.OnceValue(lock.Close)}, nil
}

// Name returns the file's path.
func (p *PromiseFile) Name() string { return p.fs.PathJoin(p.path, promiseFile) }

// Read returns the content, or nil if there is no file.
func (p *PromiseFile) Read() ([]byte, error) {
	return readIfExists(p.fs, p.path, promiseFile, math.MaxInt64)
}

// Write replaces the content durably.
func (p *PromiseFile) Write(content []byte) error {
	return replaceFile(p.fs, p.path, promiseFile, content)
}

// RemovePromise durably removes the file, if it exists, from a directory that now has data.
func RemovePromise(fs vfs.FS, path string) error {
	if !pathExists(fs, fs.PathJoin(path, promiseFile)) {
		return nil
	}
	return removeEntries(fs, path, promiseFile+".tmp", promiseFile)
}
