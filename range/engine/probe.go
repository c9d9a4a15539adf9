package engine

import (
	"math"

	"github.com/cockroachdb/pebble/v2"

	"github.com/hawser-kv/hawser/internal/capacity/diskspace"
	"github.com/hawser-kv/hawser/internal/pebblerow"
)

// FreeBytes returns the free space on the engine's disk. A file system that reports no size
// counts as unlimited.
func (e *Engine) FreeBytes() (uint64, error) {
	usage, err := e.dir.fs.GetDiskUsage(e.Dir())
	if err != nil {
		return usage.AvailBytes, err
	}
	e.volumeBytes.Store(usage.TotalBytes)
	if ReportsNoSize(usage) {
		return math.MaxInt64, nil
	}
	return usage.AvailBytes, nil
}

// ReserveBytes returns the reserve of the engine's disk, at the size that FreeBytes last found.
func (e *Engine) ReserveBytes() uint64 { return diskspace.ReserveOf(e.volumeBytes.Load()) }

// ProbeWrite syncs an empty WAL record, which is the smallest write that waits for the disk.
func (e *Engine) ProbeWrite() error {
	return e.Fault.Write(e.syncEmptyRecord)
}

// syncEmptyRecord syncs the WAL with a record that WrittenBytes leaves out.
func (e *Engine) syncEmptyRecord() error {
	b := e.DB.NewBatch()
	if err := b.LogData(nil, nil); err != nil {
		return err
	}
	e.emptyRecordBytes.Add(uint64(b.Len()))
	if err := b.Commit(pebble.Sync); err != nil {
		return err
	}
	return b.Close()
}

// WrittenBytes returns how much the WAL has been given since the start, synced or not. It leaves out the
// empty records of probes and flushes, provided that none is being written.
func (e *Engine) WrittenBytes() uint64 {
	if e.Fault.Err() != nil { // Its locks may be held for good.
		return 0
	}
	return e.DB.Metrics().WAL.BytesIn - e.emptyRecordBytes.Load()
}

// ProbeRead checks that the engine has no fault and answers a read. The key need not exist.
func (e *Engine) ProbeRead(key []byte) error {
	if err := e.Fault.Err(); err != nil {
		return err
	}
	_, _, err := pebblerow.Get(e.DB, key)
	return err
}
