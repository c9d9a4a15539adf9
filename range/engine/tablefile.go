package engine

import (
	"cmp"
	"sync"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// This file writes SSTables and blob files in large, aligned pieces. Pebble buffers only
// 4 KiB, so each block would cost two system calls that end inside a page.

const tableBufferBytes = 128 << 10

var tableBuffers = sync.Pool{New: func() any { return new([tableBufferBytes]byte) }}

// bufferTable buffers the writes to a new file, which may then only be appended to, synced and closed.
// After a write has failed, all these fail.
func bufferTable(f vfs.File) vfs.File { return &bufferedFile{File: f} }

type bufferedFile struct {
	vfs.File
	// buffer is nil while nothing is buffered.
	buffer   *[tableBufferBytes]byte
	buffered int
	written  int64
	err      error
}

func (f *bufferedFile) Write(p []byte) (n int, _ error) {
	for n < len(p) && f.err == nil {
		if f.buffer == nil {
			f.buffer = tableBuffers.Get().(*[tableBufferBytes]byte)
		}
		copied := copy(f.buffer[f.buffered:], p[n:])
		if n, f.buffered = n+copied, f.buffered+copied; f.buffered == tableBufferBytes {
			f.err = f.flush()
		}
	}
	return n, f.err
}

func (f *bufferedFile) flush() error {
	if f.buffer != nil {
		_, f.err = f.File.Write(f.buffer[:f.buffered])
		tableBuffers.Put(f.buffer)
		f.buffer, f.buffered, f.written = nil, 0, f.written+int64(f.buffered)
	}
	return f.err
}

func (f *bufferedFile) Sync() error { return cmp.Or(f.flush(), f.File.Sync()) }

func (f *bufferedFile) SyncData() error { return cmp.Or(f.flush(), f.File.SyncData()) }

func (f *bufferedFile) SyncTo(length int64) (fullSync bool, err error) {
	if length > f.written {
		f.err = f.flush()
	}
	fullSync, err = f.File.SyncTo(length)
	return fullSync && f.buffered == 0, cmp.Or(f.err, err)
}

func (f *bufferedFile) Close() error { return cmp.Or(f.flush(), f.File.Close()) }
