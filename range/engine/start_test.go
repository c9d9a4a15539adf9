package engine

import (
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
)

func TestOpenWaitsForNoLSMCompactionAndChecksItsWALOnce(t *testing.T) {
	mem := vfs.NewMem()
	s := &blobStore{Engine: openSmall(t, mem, func(o *pebble.Options) { o.DisableAutomaticCompactions = true }), t: t}
	for range maxCalmSublevels {
		s.must(s.Flush(t.Context()))
		s.must(s.DB.Set([]byte("k"), nil, pebble.Sync))
	}
	s.close()

	var walOpens atomic.Int64
	fs := errorfs.Wrap(mem, errorfs.InjectorFunc(func(op errorfs.Op) error {
		if op.Kind == errorfs.OpOpen && strings.HasSuffix(op.Path, ".log") {
			walOpens.Add(1)
		}
		return nil
	}))
	// LSM compactions cannot finish until Open has returned.
	opened := make(chan struct{})
	s.Engine = openSmall(t, heldCompactions{fs, opened}, func(*pebble.Options) {})
	defer s.close()
	close(opened)
	if n := walOpens.Load(); n != 2 {
		t.Errorf("the WAL was read %d times, want once for the check and once for the replay", n)
	}
	s.eventually("the backlog is not compacted", func() bool { return s.DB.Metrics().Compact.Count > 0 })
}

type heldCompactions struct {
	vfs.FS
	until <-chan struct{}
}

func (h heldCompactions) Create(name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	if c == mergeCategory {
		select {
		case <-h.until:
		case <-time.After(time.Minute):
			panic("Open waits for an LSM compaction")
		}
	}
	return h.FS.Create(name, c)
}
