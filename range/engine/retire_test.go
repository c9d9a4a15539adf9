package engine

import (
	"errors"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
)

// openAs opens a directory, which gets the id if it has none, and returns the id that it has.
func openAs(t *testing.T, fs vfs.FS, dir string, id uint64, complete bool) uint64 {
	t.Helper()
	e, err := Open(Standalone(Config{FS: fs, Dir: dir, NewIDs: func() (uint64, uint64) { return id, id }}))
	if err == nil && complete {
		err = e.Complete()
	}
	if err != nil {
		t.Fatal(err)
	}
	if err := e.Close(); err != nil {
		t.Fatal(err)
	}
	return e.Identity.NodeID
}

func TestDiscardIncompleteKeepsOnlyData(t *testing.T) {
	for complete, want := range map[bool]uint64{true: 1, false: 2} {
		fs := vfs.NewMem()
		openAs(t, fs, "d", 1, complete)
		if err := errors.Join(fs.MkdirAll("d/"+stagingDir, 0o700), DiscardIncomplete(fs, "d")); err != nil {
			t.Fatal(err)
		}
		if got := openAs(t, fs, "d", 2, true); got != want {
			t.Errorf("complete %t: the directory is of node %d", complete, got)
		}
	}
}

func TestRetireKeepsTheDataWhereverItIsInterrupted(t *testing.T) {
	for limit, finished := 0, false; !finished; limit++ {
		fs := vfs.NewMem()
		openAs(t, fs, "d", 1, true)
		left := limit
		_, err := Retire(errorfs.Wrap(fs, errorfs.InjectorFunc(func(op errorfs.Op) error {
			if op.Kind == errorfs.OpFileClose {
				return nil
			}
			if left--; left < 0 {
				return errorfs.ErrInjected
			}
			return nil
		})), "d")
		if finished = err == nil; HasData(fs, "d") {
			if _, err := Retire(fs, "d"); err != nil {
				t.Fatalf("after %d operations: %v", limit, err)
			}
		}
		if err := DiscardIncomplete(fs, "d"); err != nil {
			t.Fatalf("after %d operations: %v", limit, err)
		}
		if now, kept := openAs(t, fs, "d", 2, true), openAs(t, fs, "d/"+retiredDir, 3, true); now != 2 || kept != 1 {
			t.Errorf("after %d operations: the directory is of node %d, and the kept one of node %d", limit, now, kept)
		}
	}
}

func TestRetireRefusesAnImportedDirectory(t *testing.T) {
	fs := vfs.NewMem()
	openAs(t, fs, "d", 1, true)
	if err := fs.MkdirAll("d/"+etcdDir, 0o700); err != nil {
		t.Fatal(err)
	}
	if _, err := Retire(fs, "d"); err == nil || !strings.Contains(err.Error(), "etcd's data") || !HasData(fs, "d") {
		t.Fatal(err)
	}
}

func TestRestoreToleratesWhatAWaitingNodeLeaves(t *testing.T) {
	fs := vfs.NewMem()
	openAs(t, fs, "d", 1, true)
	_, err := Retire(fs, "d")
	if err := errors.Join(err, DiscardIncomplete(fs, "d"), fs.MkdirAll("d/"+fixturesDir, 0o700)); err != nil {
		t.Fatal(err)
	}
	staging, err := BeginRestore(fs, "d")
	if err != nil {
		t.Fatal(err)
	}
	if err := staging.Abort(); err != nil || !HasData(fs, "d/"+retiredDir) {
		t.Errorf("the data that was moved aside is gone, or: %v", err)
	}
}
