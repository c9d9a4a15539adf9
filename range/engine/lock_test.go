package engine

import (
	"errors"
	"io"
	"os"
	"path/filepath"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
)

func openComplete(fs vfs.FS, dir string) (*Engine, error) {
	e, err := Open(Standalone(Config{FS: fs, Dir: dir, NewIDs: func() (uint64, uint64) { return 1, 1 }}))
	if err != nil {
		return nil, err
	}
	return e, e.Complete()
}

func succeed(t *testing.T, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

func wantInUse(t *testing.T, dir string) {
	t.Helper()
	errs := map[string]error{"import": FinishImport(vfs.Default, dir)}
	_, errs["start"] = openComplete(vfs.Default, dir)
	_, errs["recover"] = OpenStopped(vfs.Default, dir)
	_, errs["join"] = LockPromise(vfs.Default, dir)
	_, errs["rejoin"] = Retire(vfs.Default, dir)
	for use, err := range errs {
		if !errors.Is(err, ErrInUse) {
			t.Errorf("%s in %s: got %v, want ErrInUse", use, dir, err)
		}
	}
}

func TestADirectoryHasOneUser(t *testing.T) {
	root := t.TempDir()
	t.Chdir(root)
	e, err := openComplete(vfs.Default, "data")
	succeed(t, err, os.Symlink("data", "link"), os.CopyFS("copy", os.DirFS("data")))
	succeed(t, os.RemoveAll("copy/engine"), os.Symlink("../data/engine", "copy/engine"))
	for _, dir := range []string{"data", filepath.Join(root, "data"), "link", "copy"} {
		wantInUse(t, dir)
	}
	for _, name := range []string{"data/LOCK", "data/engine/LOCK"} {
		if _, err := vfs.Default.Lock(name); err == nil {
			t.Errorf("an earlier release can lock %s", name)
		}
		succeed(t, os.Remove(name))
		wantInUse(t, "data")
	}
	succeed(t, e.Close())

	stopped, err := OpenStopped(vfs.Default, "link")
	succeed(t, err)
	wantInUse(t, "data")
	succeed(t, stopped.Close())
}

func TestAnEarlierReleaseOrARestoreKeepsItsDirectory(t *testing.T) {
	dir := t.TempDir()
	link := filepath.Join(t.TempDir(), "link")
	old, err := vfs.Default.Lock(filepath.Join(dir, lockFile))
	succeed(t, err, os.Symlink(dir, link))
	if _, err := BeginRestore(vfs.Default, link); !errors.Is(err, ErrInUse) {
		t.Fatalf("a restore beside an earlier release: %v", err)
	}
	succeed(t, old.Close())

	staging, err := BeginRestore(vfs.Default, dir)
	succeed(t, err)
	if err := DiscardIncomplete(vfs.Default, link); !errors.Is(err, ErrInUse) {
		t.Errorf("discarding a running restore: %v", err)
	}
	if _, err := openComplete(vfs.Default, link); !errors.Is(err, ErrInUse) {
		t.Errorf("a start during a restore: %v", err)
	}
	succeed(t, staging.Abort())
}

func TestAnEngineStaysInItsDirectoryWhenALinkChanges(t *testing.T) {
	t.Chdir(t.TempDir())
	succeed(t, os.Symlink(t.TempDir(), "link"))
	e, err := openComplete(vfs.Default, "link/data")
	succeed(t, err, os.Remove("link"))
	succeed(t, e.DB.Set([]byte("k"), nil, pebble.Sync), e.Flush(t.Context()), e.Close())
}

// overtakenFS runs a function before it takes the lock of the directory "data".
type overtakenFS struct {
	vfs.FS
	before func()
}

func (fs *overtakenFS) Lock(name string) (io.Closer, error) {
	if name == "data/LOCK" {
		fs.before()
	}
	return fs.FS.Lock(name)
}

func TestAStartKeepsDataThatAppearedBeforeItsLock(t *testing.T) {
	disk := vfs.NewMem()
	e, err := openComplete(&overtakenFS{disk, func() { openAs(t, disk, "data", 7, true) }}, "data")
	succeed(t, err)
	if e.Identity.NodeID != 7 {
		t.Errorf("the identity is now %+v", e.Identity)
	}
	succeed(t, e.Close())
}
