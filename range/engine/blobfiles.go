package engine

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"runtime/debug"
	"strings"
	"sync"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
)

// errCorruptBlob does not wrap pebble.ErrCorruption: Pebble panics when it reports that error for
// a blob file, also in its own goroutines.
var errCorruptBlob = errors.New("corrupt blob file")

const (
	// A blob file ends with a footer that starts with its checksum.
	blobFooterBytes = 38
	// Every block ends with its compression type and its checksum.
	blobTrailerBytes = 5

	rewriteCategory vfs.DiskWriteCategory = "pebble-blob-file-rewrite"
)

func isBlob(name string) bool { return strings.HasSuffix(name, ".blob") }

// isFinishingBlob reports whether the caller makes the last writes of a blob file for Pebble. If one of those
// fails, Pebble closes the file twice and panics. Only the stack tells them from the writes of a file that it discards.
func isFinishingBlob(name string) bool {
	return isBlob(name) && bytes.Contains(debug.Stack(), []byte("(*fileBufferedWritable).Finish("))
}

// blobFS finds corruption in blob files before Pebble does, and cleans up after failed rewrites.
type blobFS struct {
	vfs.FS
	log logger

	mu sync.Mutex
	// input and output are the files of the running rewrite. Pebble runs one at a time.
	input  string
	output *rewriteOutput
}

func (b *blobFS) corrupt(name, reason string) error {
	if more, log := b.log.limit.AllowCounted("damaged file "+name, b.log.now()); log {
		b.log.zap.Errorw("damaged file", "path", name, "error", reason, "repeated", more)
	}
	return fmt.Errorf("%w %s: %s", errCorruptBlob, name, reason)
}

// Open opens a file for reading.
func (b *blobFS) Open(name string, opts ...vfs.OpenOption) (vfs.File, error) {
	f, err := b.FS.Open(name, opts...)
	switch {
	case !isBlob(name):
		return f, err
	case errors.Is(err, os.ErrNotExist):
		return nil, b.corrupt(name, "the file is missing")
	case err != nil:
		return nil, err
	}
	info, err := f.Stat()
	if err == nil && info.Size() < blobFooterBytes {
		err = b.corrupt(name, "the file is truncated")
	}
	if err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return &checkedBlob{File: f, fs: b, name: name, footerAt: info.Size() - blobFooterBytes}, nil
}

// checkedBlob verifies every read. Pebble reads exactly one block, or the footer, at a time.
type checkedBlob struct {
	vfs.File
	fs       *blobFS
	name     string
	footerAt int64
	ahead    readahead
}

// ReadAt reads a block or the footer.
func (f *checkedBlob) ReadAt(p []byte, offset int64) (int, error) {
	if at, length := f.ahead.read(offset, int64(len(p))); length > 0 {
		_ = f.Prefetch(at, length) // It is only a hint.
	}
	n, err := f.File.ReadAt(p, offset)
	switch {
	case err != nil && !errors.Is(err, io.EOF):
		return n, err
	case n < len(p) || n < blobTrailerBytes:
		return 0, f.fs.corrupt(f.name, "the file is truncated")
	}
	data, sum := p[:n-4], p[n-4:]
	if offset == f.footerAt {
		data, sum = p[4:], p[:4]
	}
	if masked(data) != binary.LittleEndian.Uint32(sum) {
		return 0, f.fs.corrupt(f.name, fmt.Sprintf("checksum mismatch in the %d bytes at offset %d", n, offset))
	}
	return n, nil
}

// rewriteOutput is a blob file that a rewrite is writing.
type rewriteOutput struct {
	vfs.File
	name   string
	closed bool
}

// Close closes the file.
func (o *rewriteOutput) Close() error {
	o.closed = true
	return o.File.Close()
}

func (b *blobFS) rewriteBegan(info pebble.BlobFileRewriteInfo) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.input = info.Input.DiskFileNum.String() + ".blob"
}

// Create makes a file. It fails for the rewrite of a corrupt file: if a read fails during a
// rewrite, Pebble leaves the file open, and panics when it deletes the file later.
func (b *blobFS) Create(name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	if c != rewriteCategory {
		return b.FS.Create(name, c)
	}
	b.mu.Lock()
	input := b.input
	b.mu.Unlock()
	if err := b.verify(b.PathJoin(b.PathDir(name), input)); err != nil {
		return nil, err
	}
	f, err := b.FS.Create(name, c)
	if err != nil {
		return nil, err
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	b.output = &rewriteOutput{File: f, name: name}
	return b.output, nil
}

// rewriteEnded removes the output of a rewrite that failed before it was complete. Pebble would
// leave it on the disk until the next start.
func (b *blobFS) rewriteEnded(info pebble.BlobFileRewriteInfo) {
	b.mu.Lock()
	defer b.mu.Unlock()
	o := b.output
	b.output = nil
	if o == nil || info.Err == nil || info.Output.DiskFileNum != 0 {
		return
	}
	if !o.closed {
		_ = o.Close() // its content is discarded
	}
	_ = b.FS.Remove(o.name) // or the next start does
}

// checkBlobFiles verifies that every blob file in the manifest exists with its recorded size.
// Pebble checks that only for SSTables.
func (e *Engine) checkBlobFiles() error {
	for {
		// The iterator keeps the files of the version from being deleted.
		version := e.DB.DebugCurrentVersion()
		pin, err := e.DB.NewIter(nil)
		if err != nil {
			return err
		}
		if version != e.DB.DebugCurrentVersion() {
			if err := pin.Close(); err != nil {
				return err
			}
			continue
		}
		for f := range version.BlobFiles.All() {
			err = cmp.Or(err, e.checkBlobFile(f.Physical.FileNum.String()+".blob", int64(f.Physical.Size)))
		}
		return errors.Join(err, pin.Close())
	}
}

func (e *Engine) checkBlobFile(name string, size int64) error {
	info, err := e.dir.fs.Stat(e.dir.fs.PathJoin(e.dir.enginePath(), name))
	switch {
	case errors.Is(err, os.ErrNotExist):
		return fmt.Errorf("%w %s: the file is missing", errCorruptBlob, name)
	case err == nil && info.Size() != size:
		return fmt.Errorf("%w %s: it has %d bytes, and the manifest says %d", errCorruptBlob, name, info.Size(), size)
	}
	return err
}
