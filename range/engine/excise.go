package engine

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/sstable"
	"github.com/cockroachdb/pebble/v2/vfs"
)

// deferredMemTables leaves room among the memtables for a deferred excise and the ingest of an index after it.
// Pebble defers neither once it has maxMemTables, however small they are.
const deferredMemTables = 3

// Excise drops the rows of [lower, upper) without reading them, and with them any corrupt block in
// between. A range deletion would leave such a block for LSM compactions to fail on. If
// CheckExcise fails, nothing changes.
func (e *Engine) Excise(lower, upper []byte) error {
	if err := e.CheckExcise(lower, upper); err != nil {
		return err
	}
	span := pebble.KeyRange{Start: lower, End: upper}
	return e.GuardExcise(span, func() error { return e.DB.Excise(context.Background(), span) })
}

// GuardExcise calls excise, which excises the span through DB after CheckExcise has passed. If a block
// at one of its bounds has gone bad since, the engine halts instead of losing rows. It may first wait for a flush.
func (e *Engine) GuardExcise(span pebble.KeyRange, excise func() error) error {
	// If Pebble cannot defer the cut, all writers would wait for the flush of what it overlaps.
	if e.cuts.suspect.Load() || e.DB.Metrics().MemTable.Count+deferredMemTables >= maxMemTables {
		if err := e.Fault.Write(e.DB.Flush); err != nil {
			return err
		}
	}
	e.cuts.spans.Store(&span, nil)
	defer e.cuts.spans.Delete(&span)
	return e.Fault.Write(excise)
}

// cutNeeds reports whether the cut of a span makes a read that has failed, or fails otherwise in
// that table.
func (e *Engine) cutNeeds(span pebble.KeyRange, r failedRead) bool {
	return e.checkCuts(r.repeat(e.dir.fs), span.Start, span.End, e.dir.fs.PathBase(r.path)) != nil
}

// CutError reports that a table cannot be read at a bound of an excise.
type CutError struct {
	// AtUpper is true for the upper bound, and false for the lower one.
	AtUpper bool
	error
}

func (e *CutError) Unwrap() error { return e.error }

// CheckExcise makes the seeks with which Pebble cuts the tables at both bounds. Pebble takes a
// failed seek for the end of a table, and would drop its rows outside the span as well. The tables
// are read directly, because an iterator of the engine skips what a range deletion covers. Only
// tables that cross a bound are opened: at most two per level or L0 sublevel. The error of such a
// table is a *CutError.
func (e *Engine) CheckExcise(lower, upper []byte) (err error) {
	for range 3 { // an LSM compaction may remove a listed table
		if err = e.checkCuts(e.cuts.watch(e.dir.fs), lower, upper, ""); !errors.Is(err, os.ErrNotExist) {
			break
		}
	}
	return err
}

// checkCuts reads through fs what the cut reads: in the table with that file name, or in all if it is empty.
func (e *Engine) checkCuts(fs vfs.FS, lower, upper []byte, only string) error {
	levels, err := e.DB.SSTables(pebble.WithKeyRangeFilter(lower, upper))
	if err != nil {
		return err
	}
	for _, t := range slices.Concat(levels...) {
		left, right := bytes.Compare(t.Smallest.UserKey, lower) < 0, bytes.Compare(t.Largest.UserKey, upper) >= 0
		name := t.BackingSSTNum.String() + ".sst"
		if !left && !right || only != "" && name != only {
			continue
		}
		path := fs.PathJoin(e.dir.enginePath(), name)
		atUpper := !left
		if err := e.withTable(fs, path, func(it sstable.Iterator) error {
			if left && it.SeekLT(lower, 0) == nil && it.Error() != nil {
				return it.Error()
			}
			if atUpper = right; right && it.SeekGE(upper, 0) == nil {
				return it.Error()
			}
			return nil
		}); err != nil {
			return &CutError{atUpper, fmt.Errorf("cannot cut %s: %w", path, err)}
		}
	}
	return nil
}

// withTable calls read with an iterator over a table, which bypasses the block cache.
func (e *Engine) withTable(fs vfs.FS, path string, read func(sstable.Iterator) error) error {
	file, err := fs.Open(path)
	if err != nil {
		return err
	}
	readable, err := sstable.NewSimpleReadable(file)
	if err != nil {
		return errors.Join(err, file.Close())
	}
	opts := e.Options.Clone()
	opts.EnsureDefaults()
	r, err := sstable.NewReader(context.Background(), readable, opts.MakeReaderOptions())
	if err != nil {
		return errors.Join(err, readable.Close())
	}
	it, err := r.NewIter(sstable.NoTransforms, nil, nil, sstable.DebugHandlesBlobContext)
	if err == nil {
		err = read(it)
		_ = it.Close() // it repeats the error of a seek
	}
	return errors.Join(err, r.Close())
}
