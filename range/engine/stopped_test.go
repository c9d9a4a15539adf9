package engine

import (
	"errors"
	"syscall"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/hawser-kv/hawser/internal/durable"
)

// TestReplaceLeavesOldOrNew fails every write of a Replace from some point on, for each point, with
// and without a power failure afterwards.
func TestReplaceLeavesOldOrNew(t *testing.T) {
	const oldID, newID = 1, 2
	key := durable.NodeKey("test")
	create := func(fs vfs.FS, dir string, id uint64) error {
		e, err := Open(Standalone(Config{FS: fs, Dir: dir, NewIDs: func() (uint64, uint64) { return id, id }}))
		if err != nil {
			return err
		}
		return errors.Join(e.DB.Set(key, []byte{byte(id)}, pebble.Sync), e.Complete(), e.Close())
	}
	// open returns which data a server finds, or 0 if it does not start.
	open := func(fs vfs.FS, dir string) uint64 {
		e, err := Open(Standalone(Config{FS: fs, Dir: dir, NewIDs: func() (uint64, uint64) { return 3, 3 }}))
		if err != nil {
			return 0
		}
		defer e.Close()
		value, closer, err := e.DB.Get(key)
		if err != nil || uint64(value[0]) != e.Identity.ClusterID {
			t.Fatalf("%s opens as cluster %d with %v, %v", dir, e.Identity.ClusterID, value, err)
		}
		defer closer.Close()
		return e.Identity.ClusterID
	}
	seen := make(map[uint64]int)
	for allowed, done := 0, false; !done; allowed++ {
		disk, left := vfs.NewCrashableMem(), -1
		if err := create(disk, "data", oldID); err != nil {
			t.Fatal(err)
		}
		s, err := OpenStopped(errorfs.Wrap(disk, errorfs.InjectorFunc(func(op errorfs.Op) error {
			if op.Kind.ReadOrWrite() == errorfs.OpIsRead || left < 0 {
				return nil
			}
			if left == 0 {
				return syscall.ENOSPC
			}
			left--
			return nil
		})), "data")
		if err != nil {
			t.Fatal(err)
		}
		left = allowed
		kept, err := s.Replace(func(dir string) error { return create(disk, dir, newID) })
		done, left = err == nil, -1
		if err := s.Close(); err != nil {
			t.Fatal(err)
		}
		for _, fs := range []*vfs.MemFS{disk.CrashClone(vfs.CrashCloneCfg{}), disk} {
			before := open(fs, "data")
			if err := FinishReplace(fs, "data"); err != nil {
				t.Fatalf("after %d writes: %v", allowed, err)
			}
			after := open(fs, "data")
			if after == 0 || before != 0 && before != after || done && after != newID || after == newID && open(fs, kept) != oldID {
				t.Fatalf("after %d writes: cluster %d, then %d, done %t", allowed, before, after, done)
			}
			seen[before]++
		}
	}
	if len(seen) != 3 {
		t.Errorf("want old, new and unfinished directories, got %v", seen)
	}
}
