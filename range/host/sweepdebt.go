package host

import (
	"encoding/binary"
	"sync"

	"github.com/cockroachdb/pebble/v2"

	"github.com/hawser-kv/hawser/internal/durable"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/range/engine"
	"github.com/hawser-kv/hawser/range/snapshot"
)

const (
	// A sweep may read freeSweepBytes of the indexes, and sweepRatio bytes for each dropped byte of versions.
	freeSweepBytes = 8 << 20
	sweepRatio     = 8
	// minDropBytes stands for the versions in memtables, which no estimate includes.
	minDropBytes = 64 << 10
	// unknownDebt pays for a sweep of any store.
	unknownDebt = 1 << 44
)

// sweptKey holds the debt as a uvarint.
var sweptKey = durable.NodeKey("swept")

// sweepDebt is the bytes of dropped versions whose index rows may remain. A sweep reads the whole indexes,
// so it waits until the debt pays for that. Its work then follows what was dropped, not the store.
type sweepDebt struct {
	mu    sync.Mutex
	bytes uint64
	// dropping is the part of bytes whose drops are in flight. sweeping is the part that the current pass covers.
	dropping, sweeping uint64
}

// load reads the debt of a node that may have dropped keys, and reports whether it has any.
func (d *sweepDebt) load(db pebble.Reader) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.bytes = unknownDebt
	row, closer, err := db.Get(sweptKey)
	if err != nil {
		return true
	}
	defer func() { _ = closer.Close() }() // the row has been read
	if stored, n := binary.Uvarint(row); n == len(row) {
		d.bytes = min(stored, unknownDebt)
	}
	return d.bytes > 0
}

// record writes the row. A start without it would sweep the whole indexes of a node that has only merged
// ranges, or never had some of them.
func (d *sweepDebt) record(e *engine.Engine) {
	d.mu.Lock()
	defer d.mu.Unlock()
	_ = d.storeLocked(e) // without the row, the next start sweeps
}

// storeLocked writes the row.
func (d *sweepDebt) storeLocked(e *engine.Engine) error {
	return e.Fault.Write(func() error { return e.DB.Set(sweptKey, binary.AppendUvarint(nil, d.bytes), pebble.NoSync) })
}

// beginDrop is called before the versions of a span are dropped, which syncs the WAL first. end is called
// once no replica claims the span.
func (d *sweepDebt) beginDrop(e *engine.Engine, span rangepb.Span) (end func()) {
	size, err := e.DB.EstimateDiskUsage(snapshot.VersionsOf(span))
	if err != nil {
		size = unknownDebt
	}
	size = max(size, minDropBytes)
	d.mu.Lock()
	defer d.mu.Unlock()
	d.bytes += size
	d.dropping += size
	_ = d.storeLocked(e) // after a fault of the engine, the drop fails too
	return func() {
		d.mu.Lock()
		defer d.mu.Unlock()
		d.dropping -= size
	}
}

// beginPass reports whether the debt pays for a pass.
func (d *sweepDebt) beginPass(db *pebble.DB) bool {
	var indexBytes uint64
	for _, prefix := range []byte{durable.EventPrefix, durable.LeasePrefix} {
		size, _ := db.EstimateDiskUsage([]byte{prefix}, []byte{prefix + 1}) // an error favours the pass, which reports it
		indexBytes += size
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.sweeping = d.bytes - d.dropping
	return indexBytes <= freeSweepBytes+sweepRatio*d.sweeping
}

// endPass clears the debt of the drops that had ended when the pass began.
func (d *sweepDebt) endPass(e *engine.Engine) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.bytes -= d.sweeping
	return d.storeLocked(e)
}
