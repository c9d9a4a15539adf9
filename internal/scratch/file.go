package scratch

import (
	"cmp"
	"fmt"
	"os"
	"sync/atomic"
)

// errRevoked is the error of a file whose space was taken away.
var errRevoked = fmt.Errorf("%w: a scratch file was discarded to leave its space to the data", ErrNoSpace)

// File is a scratch file that is written back as it grows, and that gives way to data: its content may be
// discarded at any time, and all calls then fail with ErrNoSpace. Writes must not overlap each other.
type File struct {
	file     *os.File
	registry *Registry
	size     atomic.Int64
	// The write-back starts when the file exceeds hold bytes, and has caught up at twice that size.
	hold, sent int64
	// revoked is set before the content is discarded, so a call that finds it unset afterwards was valid.
	revoked  atomic.Bool
	onRevoke atomic.Pointer[func()]
}

// Open returns an empty File that has no name.
func (s Space) Open() (*File, error) {
	file, err := s.Create()
	if err != nil {
		return nil, err
	}
	f := &File{file: file, registry: cmp.Or(s.Registry, new(Registry)), hold: s.writebackHold()}
	f.registry.add(f)
	return f, nil
}

// OnRevoke sets a function that is called when the file has had to give way.
func (f *File) OnRevoke(revoked func()) { f.onRevoke.Store(&revoked) }

// Write appends to the file. It blocks while the disk is behind.
func (f *File) Write(p []byte) (int, error) { return f.WriteAt(p, f.size.Load()) }

// WriteAt implements io.WriterAt.
func (f *File) WriteAt(p []byte, offset int64) (int, error) {
	if f.revoked.Load() {
		return 0, errRevoked
	}
	n, err := f.file.WriteAt(p, offset)
	if err == nil {
		f.size.Store(max(f.size.Load(), offset+int64(n)))
		err = f.writeBack()
	}
	if f.revoked.Load() {
		return n, errRevoked
	}
	return n, err
}

// ReadAt implements io.ReaderAt.
func (f *File) ReadAt(p []byte, offset int64) (int, error) {
	n, err := f.file.ReadAt(p, offset)
	if f.revoked.Load() {
		return 0, errRevoked
	}
	return n, err
}

// revoke discards the content.
func (f *File) revoke() {
	f.revoked.Store(true)
	f.discard()
	if revoked := f.onRevoke.Load(); revoked != nil {
		(*revoked)()
	}
}

// discard frees the file's space and leaves it open.
func (f *File) discard() {
	Release(f.file)
	_ = f.file.Truncate(0) // Closing the file frees what is left.
	f.registry.remove(f)
}

// Close frees the file's space.
func (f *File) Close() error {
	f.discard()
	return f.file.Close()
}
