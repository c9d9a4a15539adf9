package scratch

import (
	"fmt"
	"io/fs"
	"math"
	"os"
	"strings"

	"github.com/hawser-kv/hawser/internal/capacity"
)

const (
	// writebackBytes is the most that a file has in flight to the disk.
	writebackBytes = 256 << 10
	// maxDirtyBytes bounds what the kernel writes at once when a file has been dirty for too long.
	maxDirtyBytes = 1 << 30
	// limitPerCachedByte is how much of a container's limit a busy server leaves to the page cache.
	limitPerCachedByte = 8
)

// writebackHold returns the size up to which a file is not written back. Only a file beside a server ever is.
// It spares a file that is well below the kernel's threshold, which is usually closed before
// it reaches the disk. The threshold is for all files, and a save has two.
func (s Space) writebackHold() int64 {
	if !s.BesideServer {
		return math.MaxInt64
	}
	return min(dirtyThreshold(os.DirFS("/"))/3, maxDirtyBytes)
}

// writeBack sends a growing file to the disk in small steps, and blocks while the disk is behind. Left to itself,
// the kernel writes hundreds of megabytes at once, and the fsync of a WAL on the same disk waits behind them.
func (f *File) writeBack() error {
	size := f.size.Load()
	for end := min(size, 2*max(size-f.hold, 0)); f.sent+writebackBytes <= end; f.sent += writebackBytes {
		if err := startWriteback(f.file, f.sent, writebackBytes); err != nil {
			return err
		}
	}
	return nil
}

// dirtyThreshold returns the amount of dirty data at which Linux starts to write back the files of this
// process, or 0 if it is unknown. root is the root of the file system.
//
// The kernel publishes only the host's threshold. It gives a control group the same share of the memory that
// the group has left for its page cache, and throttles all writers of a group that is far above that.
func dirtyThreshold(root fs.FS) int64 {
	host := statistic(root, "proc/vmstat", "nr_dirty_background_threshold ") * int64(os.Getpagesize())
	memory := statistic(root, "proc/meminfo", "MemTotal:") << 10
	limit := capacity.CgroupMemory(root)
	switch {
	case limit == math.MaxInt64:
		return host
	case memory == 0:
		return 0
	}
	return int64(float64(host) * min(float64(limit/limitPerCachedByte)/float64(memory), 1))
}

// statistic returns the number that follows a label at the start of a line, or 0.
func statistic(root fs.FS, file, label string) (n int64) {
	text, _ := fs.ReadFile(root, file) // Without the file, the scan finds nothing.
	_, rest, _ := strings.Cut("\n"+string(text), "\n"+label)
	_, _ = fmt.Sscan(rest, &n)
	return n
}
