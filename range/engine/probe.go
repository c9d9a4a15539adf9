package engine

import (
	"errors"
	"math"

	"github.com/cockroachdb/pebble/v2"
)

// FreeBytes returns the free space on the engine's disk. A file system that reports no size
// counts as unlimited.
func (e *Engine) FreeBytes() (uint64, error) {
	usage, err := e.dir.fs.GetDiskUsage(e.Dir())
	if err == nil && ReportsNoSize(usage) {
		return math.MaxInt64, nil
	}
	return usage.AvailBytes, err
}

// ProbeWrite syncs an empty WAL record, which is the smallest write that waits for the disk.
func (e *Engine) ProbeWrite() error {
	return e.Fault.Write(func() error { return e.DB.LogData(nil, pebble.Sync) })
}

// ProbeRead checks that the engine has no fault and answers a read. The key need not exist.
func (e *Engine) ProbeRead(key []byte) error {
	if err := e.Fault.Err(); err != nil {
		return err
	}
	_, closer, err := e.DB.Get(key)
	if errors.Is(err, pebble.ErrNotFound) {
		return nil
	}
	if err != nil {
		return err
	}
	return closer.Close()
}
