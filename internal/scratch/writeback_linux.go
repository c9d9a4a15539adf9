package scratch

import (
	"os"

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
