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
	// writebackBytes is the most that a Writeback has in flight.
	writebackBytes = 256 << 10
	// maxDirtyBytes bounds what the kernel writes at once when a file has been dirty for too long.
	maxDirtyBytes = 1 << 30
	// limitPerCachedByte is how much of a container's limit a busy server leaves to the page cache.
	limitPerCachedByte = 8
)

// Writeback sends a growing scratch file to the disk in small steps. Left to itself, the kernel
// writes hundreds of megabytes at once, and the fsync of a WAL on the same disk waits behind them.
type Writeback struct {
	file *os.File
	// The write-back starts when the file exceeds hold bytes, and has caught up at twice that size.
	hold int64
	sent int64
}

// Writeback returns the write-back of a file from Create. It is active only beside a server.
// It also spares a file that is well below the kernel's threshold, which is usually closed before
// it reaches the disk. The threshold is for all files, and a save has two.
func (s Space) Writeback(file *os.File) *Writeback {
	if !s.BesideServer {
		return &Writeback{hold: math.MaxInt64}
	}
	return &Writeback{file: file, hold: min(dirtyThreshold(os.DirFS("/"))/3, maxDirtyBytes)}
}

// Grown takes the new size of the file. It blocks while the disk is behind.
func (w *Writeback) Grown(size int64) error {
	for end := min(size, 2*max(size-w.hold, 0)); w.sent+writebackBytes <= end; w.sent += writebackBytes {
		if err := startWriteback(w.file, w.sent, writebackBytes); err != nil {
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
