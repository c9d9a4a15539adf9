package engine

import (
	"errors"
	"fmt"
	"os"
	"strings"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/hawser-kv/hawser/internal/capacity/shortage"
)

// haltFS is the lowest layer of an engine's file system. It halts the engine before Pebble sees a
// fatal write error, and lets no change begin afterwards.
type haltFS struct {
	vfs.FS
	halter *halter
}

// fileRole decides which write errors of a file are fatal.
type fileRole int

const (
	// The writer of an auxiliary file, such as an incoming snapshot, handles its errors.
	auxiliaryFile fileRole = iota
	// Pebble discards the output of a failed flush or LSM compaction, and retries for ever.
	outputFile
	// A write to a WAL, a manifest or a marker cannot be undone or repeated.
	journalFile
	// After a failed sync, it is unknown which entries of a directory are durable.
	directoryFile
)

func roleOf(base string, c vfs.DiskWriteCategory) fileRole {
	switch {
	case isLog(base), strings.HasPrefix(base, "MANIFEST-"), strings.HasPrefix(base, "marker."):
		return journalFile
	case c == flushCategory, c == mergeCategory, c == rewriteCategory:
		return outputFile
	}
	return auxiliaryFile
}

func (r fileRole) isFatal(err error) bool {
	switch r {
	case auxiliaryFile:
		return false
	case outputFile:
		// Resource exhaustion passes, and a removed member's directory may be deleted while it stops.
		return !shortage.Is(err) && !errors.Is(err, os.ErrNotExist)
	}
	return true
}

// Create leaves a lack of descriptors to spareFS, which retries.
func (fs haltFS) Create(name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	role := roleOf(fs.PathBase(name), c)
	f, err := fs.open(name, role, func() (vfs.File, error) { return fs.FS.Create(name, c) })
	if shortage.LacksDescriptors(err) {
		return nil, err
	}
	return f, fs.classify(name, role, err)
}

// ReuseForWrite may fail, because logFiles then creates a new file.
func (fs haltFS) ReuseForWrite(oldname, newname string, c vfs.DiskWriteCategory) (vfs.File, error) {
	return fs.open(newname, roleOf(fs.PathBase(newname), c), func() (vfs.File, error) { return fs.FS.ReuseForWrite(oldname, newname, c) })
}

func (fs haltFS) OpenReadWrite(name string, c vfs.DiskWriteCategory, opts ...vfs.OpenOption) (vfs.File, error) {
	return fs.open(name, roleOf(fs.PathBase(name), c), func() (vfs.File, error) { return fs.FS.OpenReadWrite(name, c, opts...) })
}

func (fs haltFS) OpenDir(name string) (vfs.File, error) {
	return fs.open(name, directoryFile, func() (vfs.File, error) { return fs.FS.OpenDir(name) })
}

func (fs haltFS) Link(oldname, newname string) error {
	return fs.unlessHalted(func() error { return fs.FS.Link(oldname, newname) })
}

func (fs haltFS) Rename(oldname, newname string) error {
	return fs.unlessHalted(func() error { return fs.FS.Rename(oldname, newname) })
}

func (fs haltFS) Remove(name string) error {
	return fs.unlessHalted(func() error { return fs.FS.Remove(name) })
}

func (fs haltFS) RemoveAll(name string) error {
	return fs.unlessHalted(func() error { return fs.FS.RemoveAll(name) })
}

func (fs haltFS) MkdirAll(dir string, perm os.FileMode) error {
	return fs.unlessHalted(func() error { return fs.FS.MkdirAll(dir, perm) })
}

func (fs haltFS) unlessHalted(change func() error) error {
	if err := fs.halter.check(); err != nil {
		return err
	}
	return change()
}

func (fs haltFS) open(name string, role fileRole, open func() (vfs.File, error)) (vfs.File, error) {
	if err := fs.halter.check(); err != nil {
		return nil, err
	}
	f, err := open()
	if err != nil {
		return nil, err
	}
	return &haltFile{File: f, fs: fs, name: name, role: role}, nil
}

// classify halts the engine if the result of a write is fatal, and otherwise returns it.
func (fs haltFS) classify(name string, role fileRole, err error) error {
	if err == nil || !role.isFatal(err) && !isFinishingBlob(name) {
		return err
	}
	message := err.Error()
	if !strings.Contains(message, name) { // The error of fdatasync is a bare errno.
		message = fmt.Sprintf("write %s: %s", name, message)
	}
	return fs.halter.halt(message, err)
}

// haltFile is a directory, or a file that is open for writing.
type haltFile struct {
	vfs.File
	fs   haltFS
	name string
	role fileRole
}

func (f *haltFile) write(op func() error) error {
	return f.fs.classify(f.name, f.role, f.fs.unlessHalted(op))
}

func (f *haltFile) Write(p []byte) (n int, err error) {
	err = f.write(func() (err error) { n, err = f.File.Write(p); return err })
	return n, err
}

func (f *haltFile) WriteAt(p []byte, offset int64) (n int, err error) {
	err = f.write(func() (err error) { n, err = f.File.WriteAt(p, offset); return err })
	return n, err
}

func (f *haltFile) SyncTo(length int64) (full bool, err error) {
	err = f.write(func() (err error) { full, err = f.File.SyncTo(length); return err })
	return full, err
}

func (f *haltFile) Sync() error     { return f.write(f.File.Sync) }
func (f *haltFile) SyncData() error { return f.write(f.File.SyncData) }

// Preallocate is only a hint, so its errors are not fatal.
func (f *haltFile) Preallocate(offset, length int64) error {
	return f.fs.unlessHalted(func() error { return f.File.Preallocate(offset, length) })
}

// Close also works after a halt. Some file systems report a failed write only here.
func (f *haltFile) Close() error {
	if f.role == directoryFile {
		return f.File.Close()
	}
	return f.fs.classify(f.name, f.role, f.File.Close())
}
