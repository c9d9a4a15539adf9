package engine

import (
	"errors"
	"os"
)

// Abandon cancels flushes and LSM compactions at their next file, so that Close is quick and the
// directory can be deleted meanwhile. The data stays intact. Only Close may follow, because
// anything that waits for a flush would wait for ever.
func (e *Engine) Abandon() { e.pace.abandoned.Store(true) }

// WasDeleted reports whether the engine's directory is gone. A flush would then be a fatal error.
func (e *Engine) WasDeleted() bool {
	_, err := e.dir.fs.Stat(e.dir.enginePath())
	return errors.Is(err, os.ErrNotExist)
}
