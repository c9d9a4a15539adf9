package scratch

import (
	"io/fs"
	"syscall"
	"time"
)

// This file frees large files that have no name without stalling the disk.

// releaseBytes is the most that one system call frees.
const releaseBytes = 16 << 20

// truncatable is an *os.File.
type truncatable interface {
	Stat() (fs.FileInfo, error)
	Truncate(size int64) error
}

// Release frees most of a scratch file that is about to be closed, in steps with rests between them.
// Freeing gigabytes at once takes seconds, during which the fsync of a WAL on the same disk can stall.
// It reports no error, because closing the file frees the rest. It leaves a file with a name alone.
func Release(file truncatable) {
	info, err := file.Stat()
	if err != nil {
		return
	}
	if stat, ok := info.Sys().(*syscall.Stat_t); !ok || stat.Nlink > 0 {
		return
	}
	for size := info.Size() - releaseBytes; size > 0; size -= releaseBytes {
		began := time.Now()
		if file.Truncate(size) != nil {
			return
		}
		time.Sleep(time.Since(began) / 4)
	}
}
