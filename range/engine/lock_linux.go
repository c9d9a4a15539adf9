package engine

import (
	"errors"
	"os"

	"golang.org/x/sys/unix"
)

// lockOpenFile takes an open file description lock. Unlike flock, it conflicts with POSIX locks.
func lockOpenFile(file *os.File) (descriptorLock, error) {
	err := unix.FcntlFlock(file.Fd(), unix.F_OFD_SETLK, &unix.Flock_t{Type: unix.F_WRLCK})
	if errors.Is(err, unix.EINVAL) {
		return lockWithoutOFD(file)
	}
	unlock := func(f *os.File) error {
		return unix.FcntlFlock(f.Fd(), unix.F_OFD_SETLK, &unix.Flock_t{Type: unix.F_UNLCK})
	}
	return descriptorLock{file, unlock}, err
}

// lockWithoutOFD is for kernels before 3.15 and some sandboxes. It takes a flock and a POSIX lock.
func lockWithoutOFD(file *os.File) (descriptorLock, error) {
	lock, err := flock(file)
	if err != nil {
		return lock, err
	}
	return lock, unix.FcntlFlock(file.Fd(), unix.F_SETLK, &unix.Flock_t{Type: unix.F_WRLCK})
}
