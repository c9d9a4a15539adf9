package scratch

import (
	"fmt"
	"os"
	"strings"

	"golang.org/x/sys/unix"
)

// startWriteback waits for the preceding step to reach the disk, and starts the given one.
func startWriteback(file *os.File, offset, length int64) error {
	from := max(offset-length, 0)
	err := unix.SyncFileRange(int(file.Fd()), from, offset+length-from, unix.SYNC_FILE_RANGE_WAIT_BEFORE|unix.SYNC_FILE_RANGE_WRITE)
	switch err {
	case nil, unix.ENOSYS, unix.EINVAL, unix.EOPNOTSUPP, unix.EPERM, unix.EINTR:
		return nil // Where the call is not available, the kernel writes in its own time.
	}
	return &os.PathError{Op: "write back", Path: file.Name(), Err: err}
}

// dirtyThreshold returns the amount of dirty data at which the kernel starts to write back, or 0 if
// it is unknown.
func dirtyThreshold() int64 {
	stats, _ := os.ReadFile("/proc/vmstat") // Without the file, the scan finds nothing.
	_, rest, _ := strings.Cut(string(stats), "\nnr_dirty_background_threshold ")
	var pages int64
	_, _ = fmt.Sscan(rest, &pages)
	return pages * int64(os.Getpagesize())
}
