package engine

import (
	"math"
	"slices"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// sizedFS is an empty volume of a size.
type sizedFS struct {
	vfs.FS
	bytes uint64
}

func (fs sizedFS) GetDiskUsage(string) (vfs.DiskUsage, error) {
	return vfs.DiskUsage{TotalBytes: fs.bytes, AvailBytes: fs.bytes}, nil
}

func TestTheEnginesWorkFitsTheReserveOfASmallVolume(t *testing.T) {
	for _, volume := range []uint64{64 * mib, 200 * mib, 256 * mib, 1000 * mib} {
		e, err := Open(Standalone(Config{FS: sizedFS{vfs.NewMem(), volume}, Dir: "data", NewIDs: func() (uint64, uint64) { return 7, 9 }, MemoryLimit: math.MaxInt64}))
		if err != nil {
			t.Fatal(err)
		}
		o := e.Options
		flushes := maxMemTables * o.MemTableSize
		compaction := uint64(max(o.LBaseMaxBytes, 11*slices.Max(o.TargetFileSizes[:])))
		if e.ReserveBytes() != volume/4 || flushes+compaction > e.ReserveBytes() {
			t.Errorf("a volume of %d bytes: a reserve of %d, flushes of %d, a compaction of %d", volume, e.ReserveBytes(), flushes, compaction)
		}
		if err := e.Close(); err != nil {
			t.Error(err)
		}
	}
}
