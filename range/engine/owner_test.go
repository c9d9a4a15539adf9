package engine

import (
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
)

func TestARestoreOrRecoveryByRootBelongsToTheOwnerOfTheDirectory(t *testing.T) {
	const user = 65532
	dir := t.TempDir()
	if err := os.Chown(dir, user, user); err != nil {
		t.Skip("needs root:", err)
	}
	staging, err := BeginRestore(vfs.Default, dir)
	succeed(t, err)
	e, err := openComplete(vfs.Default, staging.Dir())
	succeed(t, err)
	succeed(t, e.Close(), staging.Commit(""))
	wantOwner(t, dir, user)

	stopped, err := OpenStopped(vfs.Default, dir)
	succeed(t, err)
	_, err = stopped.Replace(func(dir string) error {
		e, err := openComplete(vfs.Default, dir)
		succeed(t, err)
		return e.Close()
	})
	succeed(t, err, stopped.Close())
	wantOwner(t, dir, user)
}

func wantOwner(t *testing.T, dir string, user uint32) {
	t.Helper()
	succeed(t, filepath.Walk(dir, func(name string, info fs.FileInfo, err error) error {
		if err == nil && info.Sys().(*syscall.Stat_t).Uid != user {
			t.Errorf("%s belongs to root", name)
		}
		return err
	}))
}
