package archive

import (
	"errors"
	"fmt"
	"os"

	"golang.org/x/sys/unix"
)

// lockExclusive accepts a file system that cannot lock: publish keeps writers apart.
func lockExclusive(f *os.File) (locked bool, _ error) {
	err := unix.Flock(int(f.Fd()), unix.LOCK_EX|unix.LOCK_NB)
	if errors.Is(err, unix.EWOULDBLOCK) {
		return false, ErrBusy
	}
	return err == nil, nil
}

// lockScope names what a lock on the directory is sure to cover: one inode in one running kernel.
// It is empty if that is not known.
func lockScope(dir *os.File) string {
	kernel, err := os.ReadFile("/proc/sys/kernel/random/boot_id")
	if err != nil {
		var host string
		host, err = os.Hostname()
		kernel = []byte(host)
	}
	var stat unix.Stat_t
	if err != nil || unix.Fstat(int(dir.Fd()), &stat) != nil {
		return ""
	}
	return fmt.Sprintf("%s %d %d", kernel, stat.Dev, stat.Ino)
}

// syncDir accepts a file system that cannot sync directories.
func syncDir(dir *os.File) error {
	if err := dir.Sync(); !errors.Is(err, unix.EINVAL) && !errors.Is(err, errors.ErrUnsupported) {
		return err
	}
	return nil
}
