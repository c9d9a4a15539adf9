package engine

import (
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/internal/capacity/workbudget"
	"github.com/hawser-kv/hawser/tests/support/bubble"
)

// A table of 8 MiB is written beside a WAL that syncs without a pause.
func TestTablesGiveWayToAWALThatLacksBandwidth(t *testing.T) {
	const blockBytes, blocks, slow = 16 << 10, 512, 250 * time.Millisecond
	for name, c := range map[string]struct {
		category          vfs.DiskWriteCategory
		syncBytes         int
		syncTime, logsFor time.Duration
		behind, hurried   bool
		want              time.Duration
	}{
		"a flush":                {category: flushCategory, syncBytes: 256 << 10, syncTime: slow, logsFor: time.Hour, want: 12 * time.Second},
		"a compaction":           {category: mergeCategory, syncBytes: 256 << 10, syncTime: slow, logsFor: time.Hour, want: 48 * time.Second},
		"a disk with room":       {category: mergeCategory, syncBytes: 256 << 10, syncTime: slowCycle / 2, logsFor: time.Hour},
		"a distant disk":         {category: mergeCategory, syncBytes: 100, syncTime: slow, logsFor: time.Hour},
		"the engine is behind":   {category: mergeCategory, syncBytes: 256 << 10, syncTime: slow, logsFor: time.Hour, behind: true},
		"a caller waits":         {category: flushCategory, syncBytes: 256 << 10, syncTime: slow, logsFor: time.Hour, hurried: true},
		"the WAL's writers stop": {category: flushCategory, syncBytes: 256 << 10, syncTime: slow, logsFor: 3 * time.Second, want: 3 * time.Second},
	} {
		bubble.Test(t, func(t *testing.T) {
			p := newPacer(workbudget.New(background.Uptime, idleCPU{}, 8)) // With idle cores, nothing is charged.
			p.behind.Store(new(func() (flushes, merges bool) { return c.behind, c.behind }))
			if c.hurried {
				defer p.hurry()()
			}
			fs, _ := newLogFiles(pacedFS{errorfs.Wrap(vfs.NewMem(), errorfs.InjectorFunc(func(op errorfs.Op) error {
				if op.Kind == errorfs.OpFileWrite && isLog(op.Path) {
					<-time.After(c.syncTime)
				}
				return nil
			})), p}, "", 0, &p.wal) // memory does not fail
			wal, _ := fs.Create("000001.log", vfs.WriteCategoryUnspecified)
			table, _ := fs.Create("000002.sst", c.category)
			var done atomic.Bool
			var logging sync.WaitGroup
			logging.Go(func() {
				for end := time.Now().Add(c.logsFor); time.Now().Before(end) && !done.Load(); {
					_, _ = wal.Write(make([]byte, c.syncBytes))
					_ = wal.SyncData()
				}
			})
			<-time.After(slow + time.Millisecond)
			began := time.Now()
			for range blocks {
				_, _ = table.Write(make([]byte, blockBytes))
			}
			if took := time.Since(began); took.Round(time.Second) != c.want {
				t.Errorf("%s: the table took %s, want %s", name, took, c.want)
			}
			done.Store(true)
			logging.Wait()
		})
	}
}
