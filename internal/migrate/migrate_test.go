package migrate

import (
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/internal/durable"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/range/engine"
)

func TestEveryVersionEndsAtTheLowestThatRuns(t *testing.T) {
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	countRow := durable.MVCCMeta("runs.c1")
	for from := uint32(1); from <= uint32(placementpb.MinVersion); from++ {
		fs := vfs.NewCrashableMem()
		cfg := engine.Config{FS: fs, Dir: "data", ClusterVersion: from, NewIDs: func() (uint64, uint64) { return 1, 2 }}
		e, err := engine.Open(engine.Standalone(cfg))
		must(err)
		must(e.DB.Set(countRow, nil, pebble.Sync))
		must(e.Complete())
		must(Run(e, e.DB, zap.NewNop()))
		cfg.FS = fs.CrashClone(vfs.CrashCloneCfg{})
		must(e.Close())

		e, err = engine.Open(engine.Standalone(cfg))
		must(err)
		_, closer, err := e.DB.Get(countRow)
		if err == nil {
			must(closer.Close())
		}
		if kept := err == nil; Needed(e.ClusterVersion()) || kept != (from >= 5) {
			t.Errorf("from version %d: version %d after a crash; the counts are kept: %t", from, e.ClusterVersion(), kept)
		}
		must(e.Close())
	}
}
