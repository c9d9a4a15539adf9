package engine

import (
	"errors"
	"fmt"
	"io"
	"regexp"
	"strconv"
	"sync"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
)

// cuts keeps failed reads from Pebble while an excise cuts tables. Pebble would take one for the end
// of the table, and drop rows outside the span. CheckExcise finds the blocks that are bad beforehand.
// If one that a cut needs goes bad later, the engine halts. Other bad blocks do not halt it: LSM
// compactions keep failing on those, which must not stop the excise that removes them.
type cuts struct {
	halter *halter
	// needs reports whether the cut of a span may have made a failed read.
	needs func(pebble.KeyRange, failedRead) bool
	// suspect is set once a read of a table has failed.
	suspect atomic.Bool
	// flushing is set during a deferred cut. An excise that overlaps a memtable cuts later, in a flush
	// of its own, perhaps after a restart. Its span is not known then.
	flushing atomic.Bool
	// spans has a *pebble.KeyRange for each excise in flight, as its key.
	spans sync.Map
}

// failedRead is a read of a table. Its length is 0 if its place is unknown.
type failedRead struct {
	path           string
	offset, length int64
}

// corruptBlock matches the offset and length in Pebble's error for a wrong checksum, which has no
// fields for them.
var corruptBlock = regexp.MustCompile(`block (\d+)/(\d+): \S+ checksum mismatch`)

// corruptRead returns the read that has found corruption. Its place matters, because a second read
// of the block may succeed.
func corruptRead(info pebble.DataCorruptionInfo) failedRead {
	read := failedRead{path: info.Path}
	if m := corruptBlock.FindStringSubmatch(info.Details.Error()); m != nil {
		read.offset, _ = strconv.ParseInt(m[1], 10, 64) // Both are digits.
		read.length, _ = strconv.ParseInt(m[2], 10, 64)
	}
	return read
}

// configure adds to the listeners that o has.
func (c *cuts) configure(o *pebble.Options) {
	// Deferring spares all writers the wait for a flush. But a deferred cut is in the WAL, so every
	// start would halt if its block went bad for good, and any bad block halts it once.
	o.Experimental.DisableIngestAsFlushable = c.suspect.Load
	o.AddEventListener(pebble.EventListener{
		FlushBegin: func(info pebble.FlushInfo) { c.flushing.Store(info.Ingest) },
		FlushEnd:   func(pebble.FlushInfo) { c.flushing.Store(false) },
		DataCorruption: func(info pebble.DataCorruptionInfo) {
			if read := corruptRead(info); isSSTable(read.path) && c.failed(read) {
				_ = c.halt(read, info.Details) // The reader has its own error.
			}
		},
	})
}

// failed takes a failed read, and reports whether a cut may have made it.
func (c *cuts) failed(r failedRead) bool {
	c.suspect.Store(true)
	found := c.flushing.Load()
	for span := range c.spans.Range {
		found = found || c.needs(*span.(*pebble.KeyRange), r)
	}
	return found
}

func (c *cuts) halt(r failedRead, err error) error {
	return c.halter.halt(fmt.Sprintf("cannot read %s during an excise: %v; if this recurs at the next start, replace the member", r.path, err), err)
}

func isSSTable(name string) bool { return isTable(name) && !isBlob(name) }

// watch returns fs with the failed reads of its tables reported. One that a cut may have made is first repeated.
func (c *cuts) watch(fs vfs.FS) vfs.FS {
	return &tableFS{fs, func(f *tableFile, p []byte, offset int64) (int, error) {
		n, err := f.File.ReadAt(p, offset)
		read := failedRead{f.name, offset, int64(len(p))}
		if err == nil || errors.Is(err, io.EOF) || !c.failed(read) {
			return n, err
		}
		if n, err = f.File.ReadAt(p, offset); err != nil {
			return n, c.halt(read, err)
		}
		return n, nil
	}}
}

// repeat returns fs with a failure of each read of a table that overlaps r.
func (r failedRead) repeat(fs vfs.FS) vfs.FS {
	return &tableFS{fs, func(f *tableFile, p []byte, offset int64) (int, error) {
		if offset < r.offset+r.length && r.offset < offset+int64(len(p)) {
			return 0, errors.New("this read has just failed")
		}
		return f.File.ReadAt(p, offset)
	}}
}

// tableFS leaves the reads of its SSTables to a function.
type tableFS struct {
	vfs.FS
	readAt func(f *tableFile, p []byte, offset int64) (int, error)
}

func (fs *tableFS) Open(name string, opts ...vfs.OpenOption) (vfs.File, error) {
	f, err := fs.FS.Open(name, opts...)
	if err != nil || !isSSTable(name) {
		return f, err
	}
	return &tableFile{f, fs, name}, nil
}

type tableFile struct {
	vfs.File
	fs   *tableFS
	name string
}

func (f *tableFile) ReadAt(p []byte, offset int64) (int, error) { return f.fs.readAt(f, p, offset) }
