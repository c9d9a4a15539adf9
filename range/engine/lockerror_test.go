package engine

import (
	"errors"
	"io"
	"os"
	"strings"
	"syscall"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
)

type unlockableFS struct {
	vfs.FS
	err error
}

func (fs unlockableFS) Lock(string) (io.Closer, error) { return nil, fs.err }

func TestOnlyAHeldLockMeansInUse(t *testing.T) {
	disk := vfs.NewMem()
	e, err := Open(Standalone(Config{FS: disk, Dir: "data", NewIDs: func() (uint64, uint64) { return 1, 1 }}))
	if err == nil {
		err = errors.Join(e.Complete(), e.Close())
	}
	if err != nil {
		t.Fatal(err)
	}
	opening := func(err error) error { return &os.PathError{Op: "open", Path: lockFile, Err: err} }
	for cause, want := range map[error]string{
		syscall.EAGAIN: "in use", syscall.EACCES: "in use",
		opening(syscall.EROFS): "copy it", opening(syscall.EACCES): "copy it", opening(syscall.EIO): "lock the data directory",
	} {
		_, err := OpenStopped(unlockableFS{disk, cause}, "data")
		if err == nil || !strings.Contains(err.Error(), want) || errors.Is(err, ErrInUse) != (want == "in use") {
			t.Errorf("%v: got %v, want %q", cause, err, want)
		}
	}
}
