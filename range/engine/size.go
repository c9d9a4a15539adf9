package engine

import "github.com/cockroachdb/pebble/v2"

// Size is what an engine takes on its disk, in bytes.
type Size struct {
	// Total is what its files take: tables, logs with the open one and those kept
	// for the next, and what a merge is writing.
	Total int64
	// InUse is what of it is needed: tables without Garbage and without Raft logs, and of the
	// logs what is not in tables yet.
	InUse int64
	// Garbage is what merging the tables would free, as the engine estimates it: of
	// single deletions often half.
	Garbage int64
	// Logs is what of InUse is in logs.
	Logs int64

	// ingests counts since the start, and cutTables are the SSTables that an excise has cut.
	ingests, cutTables uint64
	// corruptBlob is the id of the last blob file that was too corrupt for a rewrite.
	corruptBlob uint64
}

// Size returns what the engine takes. Garbage follows a flush by some moments, and
// a start by seconds; until then it is too low.
func (e *Engine) Size() Size {
	s := sizeOf(e.DB.Metrics(), e.logs.bytes())
	s.InUse = max(s.InUse-e.raftLogBytes(), s.Logs)
	s.corruptBlob = e.separation.corrupt.Load()
	return s
}

// TotalBytes is Size.Total, for which no table is read.
func (e *Engine) TotalBytes() int64 { return sizeOf(e.DB.Metrics(), e.logs.bytes()).Total }

func sizeOf(m *pebble.Metrics, logs int64) Size {
	live := m.Table.Local.LiveSize + m.BlobFiles.LiveSize
	cut, cutOff := cutTables(m)
	garbage := min(m.Table.Garbage.PointDeletionsBytesEstimate+m.Table.Garbage.RangeDeletionsBytesEstimate+blobGarbage(m)+cutOff, live)
	dead := m.Table.Local.ObsoleteSize + m.Table.Local.ZombieSize + m.BlobFiles.Local.ObsoleteSize + m.BlobFiles.Local.ZombieSize +
		uint64(m.Compact.InProgressBytes)
	// Pebble leaves out the open log.
	files := m.DiskSpaceUsage() - m.WAL.PhysicalSize - m.WAL.ObsoletePhysicalSize
	// Its size of local blob files counts only the changes since the start.
	files += m.BlobFiles.LiveSize - m.BlobFiles.Local.LiveSize
	s := Size{
		InUse:   int64(files-dead-garbage) + int64(m.WAL.Size),
		Garbage: int64(garbage),
		Logs:    int64(m.WAL.Size),
		ingests: m.Ingest.Count, cutTables: cut,
	}
	s.Total = max(int64(files)+logs, s.InUse)
	return s
}
