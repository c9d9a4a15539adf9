package engine

import (
	"context"
	"fmt"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/objstorage/objstorageprovider"
	"github.com/cockroachdb/pebble/v2/sstable"
	"github.com/cockroachdb/pebble/v2/vfs"
)

// ingestedTableBytes is the uncompressed size at which a table is closed.
const ingestedTableBytes = 64 << 20

// Tables writes ascending rows to the SSTables of an ingest.
type Tables struct {
	FS vfs.FS
	// Prefix begins the paths. It must be on the engine's file system.
	Prefix  string
	Options sstable.WriterOptions
	// BytesPerSync is how much of a table is handed to the disk at a time. All at its end would
	// delay the WAL's syncs.
	BytesPerSync int

	// Paths are those of the tables so far.
	Paths []string
	// writer is that of the last path, or nil. It has taken so many bytes.
	writer *sstable.Writer
	bytes  int
	// closedBytes is about the size of the other files.
	closedBytes int64
}

// Set writes a row.
func (t *Tables) Set(key, value []byte) error {
	return t.write(len(key)+len(value), func(w *sstable.Writer) error { return w.Set(key, value) })
}

// Delete writes a deletion of the engine's row.
func (t *Tables) Delete(key []byte) error {
	return t.write(len(key), func(w *sstable.Writer) error { return w.Delete(key) })
}

// write has put write a row of the given size to the current table.
func (t *Tables) write(size int, put func(*sstable.Writer) error) error {
	if t.writer == nil {
		path := fmt.Sprintf("%s%06d.sst", t.Prefix, len(t.Paths))
		file, err := t.FS.Create(path, vfs.WriteCategoryUnspecified)
		if err != nil {
			return err
		}
		file = vfs.NewSyncingFile(bufferTable(file), vfs.SyncingFileOptions{BytesPerSync: t.BytesPerSync})
		t.Paths = append(t.Paths, path)
		t.writer = sstable.NewWriter(objstorageprovider.NewFileWritable(file), t.Options)
	}
	if err := put(t.writer); err != nil {
		return fmt.Errorf("write a table: %w", err)
	}
	t.bytes += size
	if t.bytes >= ingestedTableBytes {
		return t.CloseTable()
	}
	return nil
}

// FileBytes returns about what the tables take on the disk.
func (t *Tables) FileBytes() int64 {
	if t.writer == nil {
		return t.closedBytes
	}
	return t.closedBytes + int64(t.writer.Raw().EstimatedSize())
}

// CloseTable completes and syncs the current table, if there is one.
func (t *Tables) CloseTable() error {
	w := t.writer
	if w == nil {
		return nil
	}
	t.closedBytes = t.FileBytes()
	t.writer = nil
	t.bytes = 0
	if err := w.Close(); err != nil {
		return fmt.Errorf("write a table: %w", err)
	}
	return nil
}

// Ingest moves the tables so far into db. Further rows may begin at any key.
func (t *Tables) Ingest(db *pebble.DB) error {
	if err := t.CloseTable(); err != nil || len(t.Paths) == 0 {
		return err
	}
	paths := t.Paths
	t.Paths, t.closedBytes = nil, 0
	return db.Ingest(context.Background(), paths)
}
