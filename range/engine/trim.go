package engine

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"github.com/hawser-kv/hawser/mvcc"
)

// rewritePoll is the time between two checks of whether blob file rewrites have finished.
const rewritePoll = 10 * time.Millisecond

// Trim frees the space of the versions that were excised with a replica.
func (e *Engine) Trim(ctx context.Context) error {
	if err := e.rewriteCutTables(ctx); err != nil {
		return err
	}
	return e.collectBlobFiles(ctx, trimmedGarbage)
}

// collectBlobFiles is rewriteBlobFiles that also gets rid of corrupt files whose corrupt values
// are garbage. It fails if one of those values is still needed.
func (e *Engine) collectBlobFiles(ctx context.Context, share float64) error {
	for evacuated := uint64(0); ; {
		err := e.rewriteBlobFiles(ctx, share)
		file := e.separation.corrupt.Load()
		if !errors.Is(err, errCorruptBlob) || file == evacuated {
			return err
		}
		if err := e.evacuate(ctx, file); err != nil {
			return err
		}
		evacuated = file
	}
}

// evacuate moves the values of a blob file to others, by rewriting the SSTables that refer to it.
func (e *Engine) evacuate(ctx context.Context, file uint64) error {
	e.separation.evacuating.Add(1)
	defer e.separation.evacuating.Add(-1)
	return e.rewriteTables(ctx, func(t pebble.SSTableInfo) bool {
		for _, id := range t.GetBlobReferenceFiles() {
			if uint64(id) == file {
				return true
			}
		}
		return false
	})
}

// rewriteCutTables rewrites the SSTables that an excise has cut. Until then their files, and all
// values that these refer to, stay whole.
func (e *Engine) rewriteCutTables(ctx context.Context) error {
	return e.rewriteTables(ctx, func(t pebble.SSTableInfo) bool { return t.Virtual })
}

// rewriteTables rewrites the chosen SSTables of versions. Pebble rewrites a table of the lowest
// level only for new rows within its bounds, so unused keys at both of its ends are deleted.
func (e *Engine) rewriteTables(ctx context.Context, chosen func(pebble.SSTableInfo) bool) error {
	levels, err := e.DB.SSTables()
	if err != nil {
		return err
	}
	defer e.separation.aim(anyGarbage)()
	for _, t := range slices.Concat(levels...) {
		if !chosen(t) {
			continue
		}
		unused := append(mvcc.UnusedNeighbours(t.Smallest.UserKey), mvcc.UnusedNeighbours(t.Largest.UserKey)...)
		if len(unused) == 0 {
			continue
		}
		if err := e.deleteKeys(unused); err != nil {
			return err
		}
		if err := e.Flush(ctx); err != nil {
			return err
		}
		if err := e.Fault.Write(func() error { return e.DB.Compact(ctx, unused[0], unused[len(unused)-1], false) }); err != nil {
			return err
		}
	}
	return nil
}

func (e *Engine) deleteKeys(keys [][]byte) error {
	return e.Fault.Write(func() error {
		b := e.DB.NewBatch()
		for _, k := range keys {
			if err := b.Delete(k, nil); err != nil {
				return errors.Join(err, b.Close())
			}
		}
		return errors.Join(b.Commit(pebble.NoSync), b.Close())
	})
}

// rewriteBlobFiles waits until at most a share of the blob files' values is garbage. Under
// sustained writes it ends after as many rewrites as there were files.
func (e *Engine) rewriteBlobFiles(ctx context.Context, share float64) error {
	m := e.DB.Metrics()
	if blobGarbageShare(m) <= share {
		return nil
	}
	enough := m.Compact.BlobFileRewriteCount + int64(m.BlobFiles.LiveCount)
	defer e.separation.aim(share)()
	resume := func() error {
		e.separation.resume()
		return e.Flush(ctx) // Pebble looks for work after a flush
	}
	if err := resume(); err != nil {
		return err
	}
	retried := false
	poll := time.NewTicker(rewritePoll)
	defer poll.Stop()
	for idle := 0; idle < maxIdlePolls; idle++ {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-poll.C:
		}
		// The metrics come first, because they also count a rewrite that has just failed.
		m = e.DB.Metrics()
		if paused, err := e.separation.paused(); paused {
			if err != nil || retried {
				return err
			}
			// A rewrite that Pebble chose while cut SSTables still existed has freed nothing.
			retried, enough = true, enough+1
			if err := resume(); err != nil {
				return err
			}
		}
		if blobGarbageShare(m) <= share || m.Compact.BlobFileRewriteCount >= enough {
			break
		}
		if m.Compact.NumInProgress > 0 {
			idle = 0
		}
	}
	return nil
}

// maxIdlePolls ends the wait if Pebble finds nothing to rewrite.
const maxIdlePolls = 50

func blobGarbageShare(m *pebble.Metrics) float64 {
	all, live := m.BlobFiles.ValueSize, m.BlobFiles.ReferencedValueSize
	if all <= live {
		return 0
	}
	return float64(all-live) / float64(all)
}

// blobGarbage returns the bytes of blob files that no SSTable refers to.
func blobGarbage(m *pebble.Metrics) uint64 {
	return uint64(float64(m.BlobFiles.LiveSize) * blobGarbageShare(m))
}

// cutTables returns the number of SSTables that an excise has cut, and the bytes that it cut off.
func cutTables(m *pebble.Metrics) (count, garbage uint64) {
	var kept uint64
	for _, level := range m.Levels {
		count += level.VirtualTablesCount
		kept += level.VirtualTablesSize
	}
	return count, m.Table.BackingTableSize - min(kept, m.Table.BackingTableSize)
}
