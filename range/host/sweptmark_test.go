package host

import (
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/hawser-kv/hawser/range/engine"
)

func TestNoSweepIsRecordedWhileARollbackIsPossible(t *testing.T) {
	for version, want := range map[uint32]bool{5: false, 6: true} {
		e, err := engine.Open(engine.Config{FS: vfs.NewMem(), Dir: "data", ClusterVersion: version, NewIDs: func() (uint64, uint64) { return 1, 2 }})
		must(t, err)
		var mark sweptMark
		mark.beginPass()
		must(t, mark.endPass(e))
		if got := isSwept(e.DB); got != want {
			t.Errorf("cluster version %d: recorded is %t, want %t", version, got, want)
		}
		must(t, e.Close())
	}
}
