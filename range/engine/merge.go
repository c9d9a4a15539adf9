package engine

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"sort"

	"github.com/cockroachdb/pebble/v2"
)

// Flush writes what the engine has in memory only to its tables.
func (e *Engine) Flush(ctx context.Context) error {
	flushed, err := e.beginFlush()
	if err != nil {
		return err
	}
	select {
	case <-flushed:
		return nil
	case <-e.Fault.Locked():
		return e.Fault.Err()
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (e *Engine) beginFlush() (flushed <-chan struct{}, err error) {
	err = e.Fault.Write(func() (err error) {
		// A process that outlives a halt can recover from a failed sync, but not from a failure of
		// the WAL rotation that a flush begins.
		if err := e.syncEmptyRecord(); err != nil {
			return err
		}
		flushed, err = e.DB.AsyncFlush()
		return err
	})
	return flushed, err
}

// pieceBytes is how much of the tables a merge rewrites at a time, about: so much
// more the disk must hold meanwhile.
const pieceBytes = 32 << 20

// Merge rewrites the tables that have something deleted, or hide it, so that it
// takes no room: what is in tables now. It goes piece by piece. Then blob files are
// rewritten until little of them is garbage.
func (e *Engine) Merge(ctx context.Context) error {
	if err := e.mergeTables(ctx); err != nil {
		return err
	}
	share := routineGarbage
	if e.pace.isWanted() {
		share = lowRoomGarbage
	}
	// A corrupt file has been logged, and is left to Trim.
	if err := e.rewriteBlobFiles(ctx, share); !errors.Is(err, errCorruptBlob) {
		return err
	}
	return nil
}

func (e *Engine) mergeTables(ctx context.Context) error {
	// Each piece makes garbage in the same blob files, so they are rewritten afterwards.
	defer e.separation.aim(anyGarbage)()
	if err := e.rewriteCutTables(ctx); err != nil {
		return err
	}
	// What the tables themselves say: the engine's own figures follow by some moments.
	levels, err := e.DB.SSTables(pebble.WithProperties())
	if err != nil {
		return err
	}
	for _, p := range pieces(levels, min(pieceBytes, e.ReserveBytes()/reservePerPieceByte), bytes.Compare) {
		if err := e.Fault.Write(func() error { return e.DB.Compact(ctx, p.start, p.end, false) }); err != nil {
			return err
		}
	}
	return nil
}

// piece is what a merge works on at a time, from start to before end.
type piece struct{ start, end []byte }

// pieceBounds cuts all keys into pieces of about a size, between the tables of the lowest level. A table counts with the
// values that it refers to, because an LSM compaction that meets inline values copies those too.
func pieceBounds(levels [][]pebble.SSTableInfo, pieceSize uint64, compare pebble.Compare) [][]byte {
	tables, lowest := slices.Concat(levels...), levels[len(levels)-1]
	slices.SortFunc(tables, func(a, b pebble.SSTableInfo) int { return compare(a.Smallest.UserKey, b.Smallest.UserKey) })
	bounds := [][]byte{{0}}
	var size uint64
	for _, t := range tables {
		start := t.Smallest.UserKey
		for len(lowest) > 0 && compare(lowest[0].Largest.UserKey, start) < 0 {
			lowest = lowest[1:]
		}
		cutsATable := len(lowest) > 0 && compare(lowest[0].Smallest.UserKey, start) < 0
		if size >= pieceSize && !cutsATable && !bytes.Equal(start, bounds[len(bounds)-1]) {
			bounds = append(bounds, start)
			size = 0
		}
		size += max(t.Size, t.Properties.RawValueSize)
	}
	return append(bounds, []byte{0xff})
}

// pieces returns what to merge: the pieces of pieceBounds in which some table has a deletion.
func pieces(levels [][]pebble.SSTableInfo, pieceSize uint64, compare pebble.Compare) (out []piece) {
	bounds := pieceBounds(levels, pieceSize, compare)
	pieceOf := func(key []byte) int {
		return sort.Search(len(bounds)-2, func(i int) bool { return compare(bounds[i+1], key) > 0 })
	}
	// change is a difference array of the number of tables with deletions that overlap each piece.
	change := make([]int, len(bounds))
	for _, level := range levels {
		for _, t := range level {
			if t.Properties.NumDeletions > 0 {
				change[pieceOf(t.Smallest.UserKey)]++
				change[pieceOf(t.Largest.UserKey)+1]--
			}
		}
	}
	overlapping := 0
	for i := range len(bounds) - 1 {
		overlapping += change[i]
		if overlapping > 0 {
			out = append(out, piece{bounds[i], bounds[i+1]})
		}
	}
	return out
}

// Defragment does what Merge does, of what is in memory, too, and without rests. It
// gives up the logs that are kept for the next ones.
func (e *Engine) Defragment(ctx context.Context) error {
	defer e.Hurry()()
	done, err := e.logs.dropSpares()
	defer done()
	if err != nil {
		return err
	}
	if err := e.Flush(ctx); err != nil {
		return err
	}
	if err := e.mergeTables(ctx); err != nil {
		return err
	}
	return e.collectBlobFiles(ctx, 0)
}
