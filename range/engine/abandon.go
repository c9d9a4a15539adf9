package engine

import (
	"errors"
	"os"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
)

// Abandon cancels flushes and LSM compactions at their next file, so that Close is quick and the
// directory can be deleted meanwhile. The data stays intact. Only Close may follow, because
// anything that waits for a flush would wait for ever.
func (e *Engine) Abandon() { e.abandoned.Store(true) }

// WasDeleted reports whether the engine's directory is gone. A flush would then be a fatal error.
func (e *Engine) WasDeleted() bool {
	_, err := e.dir.fs.Stat(e.dir.enginePath())
	return errors.Is(err, os.ErrNotExist)
}

// abandonedRetryPause slows down Pebble, which retries at once until it is closed.
const abandonedRetryPause = 5 * time.Millisecond

// abandonableFS refuses new tables and blob files after Abandon.
type abandonableFS struct {
	vfs.FS
	abandoned *atomic.Bool
}

func (fs abandonableFS) Create(name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	if fs.abandoned.Load() && (c == flushCategory || c == mergeCategory || c == rewriteCategory) {
		time.Sleep(abandonedRetryPause)
		return nil, pebble.ErrCancelledCompaction
	}
	return fs.FS.Create(name, c)
}
