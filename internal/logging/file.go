package logging

import (
	"cmp"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"sync"
	"syscall"

	"gopkg.in/natefinch/lumberjack.v2"
)

// FileConfig describes a destination.
type FileConfig struct {
	// Path is a file, device or FIFO, or a stream (IsStream).
	Path string
	// Mode is that of a new file.
	Mode fs.FileMode
	// Rotation rotates a regular file that is not reached through a link. Its Filename is Path. May be nil.
	Rotation *lumberjack.Logger
	// RotationFailed is told why a file grows beyond its size. It is called during a write, and only with a Rotation.
	RotationFailed func(error)
	// Retries says that the caller repeats a failed write. Without it, lines go to the old file
	// while the path cannot be opened again.
	Retries bool
}

// defaultMaxMiB is lumberjack's size for a MaxSize of 0.
const defaultMaxMiB = 100

// OpenFile opens a destination. It does not wait for the reader of a FIFO: writes fail until there is
// one. The result is safe for concurrent use.
func OpenFile(cfg FileConfig) (io.WriteCloser, error) {
	if stream := inherited(cfg.Path); stream != nil {
		return unclosed{stream}, nil
	}
	f := &file{cfg: cfg}
	if err := f.open(); err != nil {
		if info, statErr := os.Stat(cfg.Path); statErr != nil || info.Mode()&fs.ModeNamedPipe == 0 || !errors.Is(err, syscall.ENXIO) {
			return nil, err
		}
		return f, nil
	}
	if f.rotates() {
		// This removes expired files. If it fails, so will the next rotation, which reports it.
		_, _ = cfg.Rotation.Write(nil)
		_ = cfg.Rotation.Close()
	}
	return f, nil
}

// file is whatever has the path now.
type file struct {
	cfg FileConfig

	mu sync.Mutex
	// current is nil until a FIFO has a reader. identity is its file.
	current  *os.File
	identity fs.FileInfo
	// failedAt is the size at the last rotation that failed, or 0.
	failedAt int64
	closed   bool
}

// open replaces the current file. After an error it is still open.
func (f *file) open() error {
	const flags = os.O_WRONLY | os.O_APPEND | os.O_CREATE | syscall.O_NONBLOCK
	opened, err := os.OpenFile(f.cfg.Path, flags, f.cfg.Mode)
	if errors.Is(err, fs.ErrNotExist) {
		if err = os.MkdirAll(filepath.Dir(f.cfg.Path), 0o700); err == nil {
			opened, err = os.OpenFile(f.cfg.Path, flags, f.cfg.Mode)
		}
	}
	if err != nil {
		return err
	}
	identity, err := opened.Stat()
	if err != nil {
		return errors.Join(err, opened.Close())
	}
	if f.current != nil {
		_ = f.current.Close() // its writes have reported their errors
	}
	f.current, f.identity, f.failedAt = opened, identity, 0
	return nil
}

// follow opens the path again if its file was renamed or deleted, and returns the size there.
func (f *file) follow() (size int64, err error) {
	if now, err := os.Stat(f.cfg.Path); err == nil && f.current != nil && os.SameFile(now, f.identity) {
		return now.Size(), nil
	}
	if err := f.open(); err != nil {
		return 0, err
	}
	return f.identity.Size(), nil
}

// rotates reports whether the file is ours to rename. That must not happen to a device or a link.
func (f *file) rotates() bool {
	if f.cfg.Rotation == nil {
		return false
	}
	info, err := os.Lstat(f.cfg.Path)
	return err == nil && info.Mode().IsRegular()
}

func (f *file) Write(lines []byte) (int, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.closed {
		return 0, os.ErrClosed
	}
	size, err := f.follow()
	if err == nil && f.isFull(size, len(lines)) && f.rotates() {
		err = f.rotate(size)
	}
	if err != nil && (f.cfg.Retries || f.current == nil) {
		return 0, err
	}
	return f.current.Write(lines)
}

// isFull reports whether a rotation is due. One that has failed is tried again after another maximum size.
func (f *file) isFull(size int64, more int) bool {
	if f.cfg.Rotation == nil {
		return false
	}
	if size < f.failedAt { // somebody has truncated it
		f.failedAt = 0
	}
	maxMiB := cmp.Or(int64(f.cfg.Rotation.MaxSize), defaultMaxMiB)
	return size > f.failedAt && (size-f.failedAt+int64(more)-1)>>20 >= maxMiB
}

// rotate returns an error only if the path cannot be opened afterwards. A mount point, or a file in a
// read-only directory, cannot be renamed and keeps growing.
func (f *file) rotate(size int64) error {
	// lumberjack only renames and prunes. It would write without O_APPEND, which leaves a hole after a truncation.
	if err := errors.Join(f.cfg.Rotation.Rotate(), f.cfg.Rotation.Close()); err != nil {
		f.failedAt = size
		f.cfg.RotationFailed(err)
	}
	_, err := f.follow()
	return err
}

func (f *file) Close() error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.closed = true; f.current == nil {
		return nil
	}
	current := f.current
	f.current = nil
	return current.Close()
}
