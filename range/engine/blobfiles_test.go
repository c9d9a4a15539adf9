package engine

import (
	"errors"
	"syscall"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/hawser-kv/hawser/tests/support/deadline"
)

func TestAFullDiskAtTheEndOfABlobFileHaltsWithoutAPanic(t *testing.T) {
	ended := make(chan error, 1)
	full := injected(vfs.NewMem(), func(op errorfs.Op) error {
		if op.Kind == errorfs.OpFileWrite && isBlob(op.Path) {
			return syscall.ENOSPC
		}
		return nil
	})
	e, err := Open(Standalone(Config{
		FS: full, Dir: "data", NewIDs: func() (uint64, uint64) { return 7, 1 }, ClusterVersion: 2,
		abort: func(err error) { ended <- err; select {} },
	}))
	if err != nil {
		t.Fatal(err)
	}
	s := newBlobStore(t, 2)
	key, row := s.version(1)
	s.must(e.DB.Set(key, row, nil))
	_, err = e.DB.AsyncFlush()
	s.must(err)
	if err := deadline.Receive(t, ended); !errors.Is(err, syscall.ENOSPC) {
		t.Errorf("the engine halted with %v", err)
	}
}
