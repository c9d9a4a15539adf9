package backup

import (
	"context"
	"fmt"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/sstable"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/hawser-kv/hawser/internal/scratch"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/range/engine"
)

const (
	// tableBytes is the uncompressed size at which a table is closed.
	tableBytes = 64 << 20
	// spaceCheckBytes is how much is written between two checks of the free space.
	spaceCheckBytes = 4 << 20
	// tableSyncBytes is how much of a table is handed to the disk at a time.
	tableSyncBytes = 2 << 20
)

// Target is the new engine that a restore fills.
type Target struct {
	DB *pebble.DB
	// Options are those that DB was opened with.
	Options *pebble.Options
	Store   *mvcc.Store
	// FS and Dir say where tables are built. Dir must be on the engine's file system.
	FS  vfs.FS
	Dir string
}

// tables writes ascending rows into tables and ingests them, one table at a time.
type tables struct {
	target *Target
	space  scratch.Space
	opts   sstable.WriterOptions
	path   string

	writer *sstable.Writer
	// bytes were added to writer. The free space is checked again when they reach checkAt.
	bytes, checkAt int
}

func newTables(target *Target, space scratch.Space) *tables {
	opts := target.Options.Clone()
	opts.EnsureDefaults()
	return &tables{
		target: target, space: space, path: target.FS.PathJoin(target.Dir, "ingest.sst"),
		opts: opts.MakeWriterOptions(len(opts.Levels)-1, target.DB.TableFormat()),
	}
}

func (t *tables) set(key, value []byte) error {
	if t.bytes >= t.checkAt {
		if err := t.space.Require(spaceCheckBytes); err != nil {
			return err
		}
		t.checkAt = t.bytes + spaceCheckBytes
	}
	if t.writer == nil {
		file, err := t.target.FS.Create(t.path, vfs.WriteCategoryUnspecified)
		if err != nil {
			return err
		}
		t.writer = engine.NewTableWriter(file, tableSyncBytes, t.opts)
	}
	if err := t.writer.Set(key, value); err != nil {
		return fmt.Errorf("write a table: %w", err)
	}
	if t.bytes += len(key) + len(value); t.bytes < tableBytes {
		return nil
	}
	return t.ingest()
}

// ingest moves the current table, if there is one, into the engine.
func (t *tables) ingest() error {
	w := t.writer
	if w == nil {
		return nil
	}
	t.writer, t.bytes, t.checkAt = nil, 0, 0
	if err := w.Close(); err != nil {
		return fmt.Errorf("write a table: %w", err)
	}
	return t.target.DB.Ingest(context.Background(), []string{t.path})
}

// discard closes a table that was not ingested.
func (t *tables) discard() error {
	if t.writer == nil {
		return nil
	}
	return t.writer.Close()
}
