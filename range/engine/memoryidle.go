package engine

import (
	"context"
	"errors"

	"github.com/hawser-kv/hawser/internal/background"
)

// SetIdle makes Tend lower the floor of the cache and give a small store smaller memtables, unless their sizes are
// configured.
func (e *Engine) SetIdle(idle bool) {
	e.idle.Store(idle)
	e.logs.changed.Notify()
}

// ReleaseMemTables flushes, and replaces the memtables with new ones, which take no physical memory
// until they are written to. If nothing was written since it last did, it leaves the disk alone.
//
// Pebble alternates between two memtables. It allocates another only while the flushed one is still
// being read, and of those that nobody reads it keeps the last. So three are pinned and flushed in
// turn, and the third, which is new, is released last.
func (e *Engine) ReleaseMemTables(ctx context.Context) (err error) {
	written := e.WrittenBytes()
	if written == e.releasedAt.Load() {
		return e.Fault.Err()
	}
	var pins []func() error
	for len(pins) < 3 && err == nil {
		err = e.Fault.Write(func() error {
			it, err := e.DB.NewIter(nil)
			if err == nil {
				pins = append(pins, it.Close)
			}
			return err
		})
		if err == nil {
			err = e.Flush(ctx)
		}
	}
	if !background.Closed(e.Fault.Locked()) { // else closing an iterator could wait for ever
		for _, unpin := range pins {
			err = errors.Join(err, unpin())
		}
	}
	if err == nil {
		e.releasedAt.Store(written)
	}
	return err
}
