//go:build cgo && !race

package engine

import (
	"fmt"
	"os"
	"runtime/debug"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
)

func residentBytes(t *testing.T) int {
	t.Helper()
	debug.FreeOSMemory()
	statm, err := os.ReadFile("/proc/self/statm")
	var size, resident int
	if err == nil {
		_, err = fmt.Sscan(string(statm), &size, &resident)
	}
	if err != nil {
		t.Fatal(err)
	}
	return resident * os.Getpagesize()
}

// It also holds how Pebble recycles memtables, which Pebble does not promise.
func TestReleasedMemTablesAreNotResident(t *testing.T) {
	const memTable = 66 * mib // more than a heap of glibc's arenas, so it is mapped by itself
	e, err := Open(Standalone(Config{FS: vfs.Default, Dir: t.TempDir(), NewIDs: func() (uint64, uint64) { return 7, 9 }, MemTableBytes: memTable, NoSync: true}))
	if err != nil {
		t.Fatal(err)
	}
	s := &blobStore{Engine: e, t: t}
	defer s.close()
	defer e.Hurry()()
	// Two rounds make the memtables grow to their full size, and two fill half of each.
	value := make([]byte, 17*mib)
	for range 4 {
		s.must(e.DB.Set([]byte("k"), value, pebble.NoSync))
		s.must(e.DB.Set([]byte("k"), value, pebble.NoSync))
		s.must(e.Flush(t.Context()))
	}
	before := residentBytes(t)
	s.must(e.ReleaseMemTables(t.Context()))
	s.eventually("the memtables stay resident", func() bool { return before-residentBytes(t) > 3*17*mib })
}
