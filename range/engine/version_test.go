package engine

import (
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
)

func TestDataDirectoryKeepsItsClusterVersion(t *testing.T) {
	fs := vfs.NewMem()
	// visit opens the directory, raises it, and returns the format of its identity file.
	visit := func(dir string, newAt, want, raiseTo uint32) int {
		t.Helper()
		e, err := Open(Standalone(Config{FS: fs, Dir: dir, ClusterVersion: newAt, NewIDs: func() (uint64, uint64) { return 7, 8 }}))
		if err != nil {
			t.Fatal(err)
		}
		if got := e.ClusterVersion(); got != want {
			t.Errorf("%s is at cluster version %d, want %d", dir, got, want)
		}
		if err := e.RaiseClusterVersion(9); err == nil {
			t.Error("raised to an unknown version")
		}
		for _, err := range []error{e.Complete(), e.RaiseClusterVersion(raiseTo), e.Close()} {
			if err != nil {
				t.Fatal(err)
			}
		}
		id, err := readIdentity(fs, dir)
		if err != nil {
			t.Fatal(err)
		}
		return id.Format
	}
	got := [...]int{
		visit("new", 0, 8, 1),
		visit("old", 1, 1, 1),
		visit("old", 2, 1, 1), // opening does not raise it
		visit("old", 2, 1, 2),
		visit("old", 1, 2, 1), // nothing lowers it
		visit("old", 3, 2, 2),
		visit("old", 3, 2, 3),
		visit("old", 2, 3, 2),
		visit("old", 2, 3, 4),
		visit("old", 2, 4, 5),
		visit("old", 2, 5, 6),
		visit("old", 2, 6, 7),
		visit("old", 0, 7, 8),
		visit("skips", 1, 1, 3),
		visit("joined", 2, 2, 2),
	}
	if want := [...]int{9, 2, 2, 3, 3, 3, 4, 4, 5, 6, 7, 8, 9, 4, 3}; got != want {
		t.Errorf("formats %v, want %v", got, want)
	}
}
