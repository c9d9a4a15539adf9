package snapshot

import (
	"errors"
	"fmt"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/hawser-kv/hawser/internal/scratch"
)

const (
	// maxSortBytes is the memory for sorting a range's indexes, unless a memtable is smaller.
	maxSortBytes = 16 << 20
	// restEveryRows take about a millisecond.
	restEveryRows = 2048
)

// indexWriter sorts the rows of the revision index and the lease index, and adds them to the engine.
type indexWriter struct {
	in     *Incoming
	db     *pebble.DB
	sorter *scratch.Sorter
	bytes  int
}

// Set copies a row. Rows may come in any order.
func (w *indexWriter) Set(key, value []byte) error {
	w.bytes += len(key) + len(value)
	return w.sorter.Add(key, value)
}

// Flush makes all rows visible. The indexes of all ranges overlap, so an ingest deepens level 0
// as the flush of a memtable does. A few rows are not worth that.
func (w *indexWriter) Flush() error {
	if w.bytes < w.in.SortBytes/4 {
		return w.commit()
	}
	return w.ingest()
}

// commit writes the rows in small batches.
func (w *indexWriter) commit() error {
	const batchBytes = 64 << 10
	b := w.db.NewBatch()
	err := w.each(func(key, value []byte) error {
		if b.Len() >= batchBytes {
			if err := b.Commit(pebble.NoSync); err != nil {
				return err
			}
			b.Reset()
		}
		return b.Set(key, value, nil)
	})
	if err == nil && !b.Empty() {
		err = b.Commit(pebble.NoSync)
	}
	return errors.Join(err, b.Close())
}

// ingest writes the rows as tables. They get no Bloom filters, because indexes are read by scans.
func (w *indexWriter) ingest() error {
	tables := w.in.newTables("index")
	tables.Options.FilterPolicy = nil
	var index byte
	err := w.each(func(key, value []byte) error {
		if key[0] != index { // a table of both would overlap the rows between them
			index = key[0]
			if err := tables.CloseTable(); err != nil {
				return err
			}
		}
		return tables.Set(key, value)
	})
	if err := errors.Join(err, tables.CloseTable()); err != nil {
		return err
	}
	w.in.step("indexed")
	return tables.Ingest(w.db)
}

// each visits the rows in order, with rests.
func (w *indexWriter) each(visit func(key, value []byte) error) error {
	rows := 0
	return w.sorter.Each(func(key, value []byte) error {
		rows++
		if rows%restEveryRows == 0 {
			w.in.Rest()
		}
		return visit(key, value)
	})
}

// scratchFile is removed when it is closed. It is never synced.
type scratchFile struct {
	vfs.File
	fs   vfs.FS
	path string
}

func (f scratchFile) Close() error { return errors.Join(f.File.Close(), f.fs.Remove(f.path)) }

func (in *Incoming) createScratch() (scratch.RunFile, error) {
	in.scratchFiles++
	path := in.fs.PathJoin(in.dir, fmt.Sprintf("%06d.scratch", in.scratchFiles))
	file, err := in.fs.Create(path, "snapshot")
	if err != nil {
		return nil, err
	}
	return scratchFile{file, in.fs, path}, nil
}
