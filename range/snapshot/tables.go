package snapshot

import (
	"fmt"

	"github.com/cockroachdb/pebble/v2/sstable"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/hawser-kv/hawser/range/engine"
)

const (
	// tableBytes is the uncompressed size at which a table is closed.
	tableBytes = 64 << 20
	// bytesPerSync is how much of a table is handed to the disk at a time. All at its end would
	// delay the WAL's syncs.
	bytesPerSync = 512 << 10
)

// tableSet writes ascending rows to the SSTables of one ingest.
type tableSet struct {
	fs vfs.FS
	// prefix begins the paths.
	prefix string
	opts   sstable.WriterOptions

	paths []string
	// writer is that of the last path, or nil. It has taken so many bytes.
	writer *sstable.Writer
	bytes  int
	// closedBytes is about the size of the other files.
	closedBytes int64
}

func (t *tableSet) add(key, value []byte) error {
	return t.write(len(key)+len(value), func(w *sstable.Writer) error { return w.Set(key, value) })
}

// delete writes a deletion of the engine's row.
func (t *tableSet) delete(key []byte) error {
	return t.write(len(key), func(w *sstable.Writer) error { return w.Delete(key) })
}

// write has put write a row of the given size to the current table.
func (t *tableSet) write(size int, put func(*sstable.Writer) error) error {
	if t.writer == nil {
		path := fmt.Sprintf("%s%06d.sst", t.prefix, len(t.paths))
		file, err := t.fs.Create(path, "snapshot")
		if err != nil {
			return fmt.Errorf("snapshot: %w", err)
		}
		t.paths = append(t.paths, path)
		t.writer = engine.NewTableWriter(file, bytesPerSync, t.opts)
	}
	if err := put(t.writer); err != nil {
		return fmt.Errorf("snapshot: write table: %w", err)
	}
	t.bytes += size
	if t.bytes >= tableBytes {
		return t.closeTable()
	}
	return nil
}

// fileBytes returns about what the tables take on the disk.
func (t *tableSet) fileBytes() int64 {
	if t.writer == nil {
		return t.closedBytes
	}
	return t.closedBytes + int64(t.writer.Raw().EstimatedSize())
}

// closeTable completes and syncs the current table, if there is one.
func (t *tableSet) closeTable() error {
	w := t.writer
	if w == nil {
		return nil
	}
	t.closedBytes = t.fileBytes()
	t.writer = nil
	t.bytes = 0
	if err := w.Close(); err != nil {
		return fmt.Errorf("snapshot: write table: %w", err)
	}
	return nil
}
