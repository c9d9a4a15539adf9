package engine

import (
	"github.com/cockroachdb/pebble/v2"

	"github.com/hawser-kv/hawser/internal/capacity/diskspace"
)

// The WAL, a flush and an LSM compaction take disk space before they free any, and all of that must fit into
// the reserve. On a volume whose reserve is below the largest, the engine therefore works in smaller pieces.
const (
	// Up to maxMemTables wait for their flush, and each has a WAL file.
	reservePerMemTableByte = 2 * maxMemTables
	// An LSM compaction rewrites the base level, or one SSTable and about ten that it overlaps.
	reservePerBaseLevelByte = 4
	reservePerTableByte     = 24
	// A merge rewrites a piece of the lowest level, and what overlaps it.
	reservePerPieceByte = 8
)

// fitMemTable returns the default size of a memtable beside the given reserve.
func fitMemTable(size int64, reserve uint64) int64 {
	if reserve >= diskspace.Reserve {
		return size
	}
	return min(size, max(int64(reserve)/reservePerMemTableByte, minMemTableBytes))
}

// fitLevels bounds the LSM compactions by the given reserve.
func fitLevels(o *pebble.Options, reserve uint64) {
	if reserve >= diskspace.Reserve {
		return
	}
	o.LBaseMaxBytes = min(o.LBaseMaxBytes, int64(reserve)/reservePerBaseLevelByte)
	for level, size := range o.TargetFileSizes {
		o.TargetFileSizes[level] = min(size, int64(reserve)/reservePerTableByte)
	}
}
