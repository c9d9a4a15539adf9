package scratch

import (
	"math"
	"os"
)

const (
	// writebackBytes is the most that a Writeback has in flight.
	writebackBytes = 256 << 10
	// maxDirtyBytes bounds what the kernel writes at once when a file has been dirty for too long.
	maxDirtyBytes = 1 << 30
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
	return &Writeback{file: file, hold: min(dirtyThreshold()/3, maxDirtyBytes)}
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
