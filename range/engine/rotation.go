package engine

import (
	"fmt"
	"runtime"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
)

// rotateFunc closes a WAL and creates the next. If either fails, it panics with a mutex released
// that its callers may unlock again. The runtime then ends the process without naming the cause.
const rotateFunc = "github.com/cockroachdb/pebble/v2.(*DB).rotateWAL"

// abortOnFailedRotation has abort called with the cause just before rotateFunc would panic.
func abortOnFailedRotation(o *pebble.Options, abort func(error)) {
	failed := func(err error) {
		if err != nil && rotating() {
			abort(fmt.Errorf("engine: rotate the WAL: %w", err))
		}
	}
	o.FS = &rotationFS{o.FS, failed}
	o.EventListener.WALCreated = func(info pebble.WALCreateInfo) { failed(info.Err) }
}

// rotating reports whether this goroutine is within rotateFunc.
func rotating() bool {
	var pcs [32]uintptr
	frames := runtime.CallersFrames(pcs[:runtime.Callers(0, pcs[:])])
	for {
		if f, more := frames.Next(); f.Function == rotateFunc || !more {
			return f.Function == rotateFunc
		}
	}
}

// rotationFS opens each WAL as a rotationFile. It is used by pointer, because Pebble compares file
// systems when it ingests a table.
type rotationFS struct {
	vfs.FS
	failed func(error)
}

func (fs *rotationFS) Create(name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	f, err := fs.FS.Create(name, c)
	return fs.wrap(f, name, err)
}

func (fs *rotationFS) ReuseForWrite(oldname, newname string, c vfs.DiskWriteCategory) (vfs.File, error) {
	f, err := fs.FS.ReuseForWrite(oldname, newname, c)
	return fs.wrap(f, newname, err)
}

func (fs *rotationFS) wrap(f vfs.File, name string, err error) (vfs.File, error) {
	if _, isLog := logNumber(fs.PathBase(name)); !isLog {
		return f, err
	}
	if err != nil {
		fs.failed(err) // Pebble gives up on a missing directory before it calls WALCreated.
		return nil, err
	}
	return &rotationFile{File: f, failed: fs.failed}, nil
}

// rotationFile passes its first error to failed, then and at each later call. Writes fail on
// another goroutine than the rotation, which only syncs and closes the file.
type rotationFile struct {
	vfs.File
	failed func(error)
	first  atomic.Pointer[error]
}

func (f *rotationFile) report(err error) error {
	if err != nil {
		cause := err // only a failure allocates
		f.first.CompareAndSwap(nil, &cause)
	}
	if first := f.first.Load(); first != nil {
		f.failed(*first)
	}
	return err
}

func (f *rotationFile) Write(p []byte) (int, error) {
	n, err := f.File.Write(p)
	return n, f.report(err)
}

func (f *rotationFile) SyncTo(length int64) (bool, error) {
	full, err := f.File.SyncTo(length)
	return full, f.report(err)
}

func (f *rotationFile) Sync() error     { return f.report(f.File.Sync()) }
func (f *rotationFile) SyncData() error { return f.report(f.File.SyncData()) }
func (f *rotationFile) Close() error    { return f.report(f.File.Close()) }
