package logging

import (
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"

	"golang.org/x/sys/unix"
)

// Inherited descriptors are used as they are. Opening their path again fails for a socket, as under
// systemd, and for a pipe of another user, as in a container. For a file it makes a second offset, so
// that the two writers overwrite each other.

// IsStream reports whether a path names a descriptor of the process: -, stdout, stderr, or a path
// such as /dev/stdout and /dev/fd/3.
func IsStream(path string) bool {
	_, ok := descriptorOf(path)
	return ok
}

func descriptorOf(path string) (fd int, ok bool) {
	if filepath.IsAbs(path) {
		path = filepath.Clean(path)
	}
	switch path {
	case "-", "stdout", "/dev/stdout":
		return 1, true
	case "stderr", "/dev/stderr":
		return 2, true
	}
	for _, dir := range []string{"/dev/fd/", "/proc/self/fd/"} {
		if number, found := strings.CutPrefix(path, dir); found {
			fd, err := strconv.ParseUint(number, 10, 31)
			return int(fd), err == nil
		}
	}
	return 0, false
}

// inherited returns the open descriptor that a path names or links to, or nil.
func inherited(path string) *os.File {
	fd, named := descriptorOf(path)
	if !named {
		// Container images link their log files to the standard streams.
		if link, err := os.Lstat(path); err != nil || link.Mode()&fs.ModeSymlink == 0 {
			return nil
		}
	}
	if named && fd == 1 {
		return os.Stdout
	}
	target, err := os.Stat(path)
	if named && fd == 2 {
		target, err = os.Stderr.Stat()
	}
	switch {
	case err == nil && isFile(os.Stdout, target):
		// If both streams are one pipe, they need one os.File, whose lock keeps long lines whole.
		return os.Stdout
	case named && fd == 2, err == nil && isFile(os.Stderr, target):
		return os.Stderr
	case named && err == nil && (target.Mode()&fs.ModeSocket != 0 || survivedExec(fd)):
		return fileOf(fd, path)
	}
	return nil
}

// survivedExec tells an inherited descriptor from one of this process, which Go opens close-on-exec.
func survivedExec(fd int) bool {
	flags, err := unix.FcntlInt(uintptr(fd), unix.F_GETFD, 0)
	return err == nil && flags&unix.FD_CLOEXEC == 0
}

func isFile(f *os.File, other fs.FileInfo) bool {
	info, err := f.Stat()
	return err == nil && os.SameFile(info, other)
}

var (
	descriptorsMu sync.Mutex
	// descriptors keeps one os.File for each descriptor, because one that is collected closes it.
	descriptors = map[int]*os.File{}
)

func fileOf(fd int, name string) *os.File {
	descriptorsMu.Lock()
	defer descriptorsMu.Unlock()
	if descriptors[fd] == nil {
		descriptors[fd] = os.NewFile(uintptr(fd), name)
	}
	return descriptors[fd]
}

// unclosed is a stream that outlives its log.
type unclosed struct{ io.Writer }

func (unclosed) Close() error { return nil }
