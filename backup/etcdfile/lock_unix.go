//go:build unix

package etcdfile

import (
	"errors"
	"fmt"
	"os"

	"golang.org/x/sys/unix"
)

// lockShared takes the lock that bbolt's readers take. A running etcd holds it exclusively.
func lockShared(file *os.File) error {
	err := unix.Flock(int(file.Fd()), unix.LOCK_SH|unix.LOCK_NB)
	if errors.Is(err, unix.EWOULDBLOCK) {
		return fmt.Errorf("%w: etcd is still running", ErrUnsafe)
	}
	return err
}
