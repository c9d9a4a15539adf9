package backup

import (
	"context"
	"errors"
	"fmt"
	"math"

	"github.com/cockroachdb/pebble/v2/sstable"
	"github.com/cockroachdb/pebble/v2/vfs"
	"golang.org/x/sync/errgroup"

	"github.com/hawser-kv/hawser/internal/scratch"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/range/engine"
)

const (
	// spaceCheckBytes is how much is written between two checks of the free space.
	spaceCheckBytes = 4 << 20
	// tableSyncBytes is how much of a table is handed to the disk at a time.
	tableSyncBytes = 2 << 20
)

// ingester writes the rows of a restore to a new engine. While its caller merges the versions, one goroutine builds the tables of the
// current range, and another ingests and counts the range before it.
type ingester struct {
	fs      vfs.FS
	engine  *engine.Engine
	store   *mvcc.Store
	space   scratch.Space
	options sstable.WriterOptions

	// current is nil until the range has a row. ranges counts those that have had one.
	current   *rangeRows
	ranges    int
	finishing errgroup.Group
}

// rangeRows are the versions of a range on their way to tables.
type rangeRows struct {
	relay   *relay
	tables  *tableWriter
	outline mvcc.Outline
}

func newIngester(fs vfs.FS, e *engine.Engine, store *mvcc.Store, space scratch.Space) *ingester {
	opts := e.Options.Clone()
	opts.EnsureDefaults()
	return &ingester{fs: fs, engine: e, store: store, space: space, options: opts.MakeWriterOptions(len(opts.Levels)-1, e.DB.TableFormat())}
}

// addVersion takes the next row of the current range.
func (in *ingester) addVersion(key, row []byte) error {
	rows := in.currentRows()
	rows.outline.Add(key, row)
	return rows.relay.add(key, row)
}

func (in *ingester) currentRows() *rangeRows {
	if in.current == nil {
		in.ranges++
		tables := in.newTables(fmt.Sprintf("range%d-", in.ranges))
		in.current = &rangeRows{relay: startRelay(tables.set), tables: tables}
		in.current.outline.Create = func() (scratch.RunFile, error) { return in.space.Create() }
	}
	return in.current
}

// endRange starts to ingest and count the current range, once the one before it is finished. end is nil for the end of the keyspace.
func (in *ingester) endRange(start, end []byte) error {
	if err := in.wait(); err != nil {
		return err
	}
	rows := in.currentRows()
	in.current = nil
	in.finishing.Go(func() error {
		defer rows.outline.Close()
		if err := errors.Join(rows.relay.close(), rows.tables.CloseTable()); err != nil {
			return err
		}
		return in.engine.Fault.Write(func() error {
			if err := rows.tables.Ingest(in.engine.DB); err != nil {
				return err
			}
			return in.store.Loaded(start, end, &rows.outline)
		})
	})
	return nil
}

// wait returns once all ranges that have ended are in the engine.
func (in *ingester) wait() error { return in.finishing.Wait() }

// close ends the goroutines, and discards a range that has not ended.
func (in *ingester) close() {
	_ = in.wait() // Whoever needs the ranges has waited for them.
	if rows := in.current; rows != nil {
		_ = errors.Join(rows.relay.close(), rows.tables.CloseTable()) // The load has failed already.
		rows.outline.Close()
	}
}

// writeSorted writes rows to tables, and then closes their sorter.
func writeSorted(ctx context.Context, rows *scratch.Sorter, tables *tableWriter) error {
	step := steps(ctx, math.MaxInt64, func(int64) {})
	err := rows.Each(func(key, value []byte) error {
		if err := step(len(key) + len(value)); err != nil {
			return err
		}
		return tables.set(key, value)
	})
	return errors.Join(err, tables.CloseTable(), rows.Close())
}

// tableWriter writes tables as long as the disk has room.
type tableWriter struct {
	engine.Tables
	space scratch.Space
	// room is how much may be written before the free space is checked again.
	room int
}

// newTables returns a writer of tables in the engine's directory. name must be unique.
func (in *ingester) newTables(name string) *tableWriter {
	prefix := in.fs.PathJoin(in.engine.Dir(), "ingest-"+name)
	return &tableWriter{Tables: engine.Tables{FS: in.fs, Prefix: prefix, BytesPerSync: tableSyncBytes, Options: in.options}, space: in.space}
}

func (w *tableWriter) set(key, value []byte) error {
	if w.room <= 0 {
		if err := w.space.Require(spaceCheckBytes); err != nil {
			return err
		}
		w.room = spaceCheckBytes
	}
	w.room -= len(key) + len(value)
	return w.Set(key, value)
}
