package engine

import (
	"fmt"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/objstorage/objstorageprovider"
	"github.com/cockroachdb/pebble/v2/sstable"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/hawser-kv/hawser/mvcc"
)

// An ingest, as that of a snapshot of a range, is in the manifest, or in the log beside
// the writes around it while these are in memory. Either way an engine opens after a
// crash, with what was ingested and what was synced before and after.
func TestEngineOpensAfterAnIngest(t *testing.T) {
	for _, overlaps := range []bool{false, true} {
		for _, after := range []bool{false, true} {
			t.Run(fmt.Sprintf("overlaps=%v/after=%v", overlaps, after), func(t *testing.T) {
				fs := vfs.NewCrashableMem()
				e := openSmall(t, fs, nil)
				check := func(err error) {
					t.Helper()
					if err != nil {
						t.Fatal(err)
					}
				}
				check(e.Complete())
				check(e.DB.Set([]byte("b old"), []byte("old"), pebble.NoSync))
				if !overlaps {
					check(e.DB.Flush())
				}
				check(e.DB.Set([]byte("y before"), []byte("v"), pebble.NoSync))
				check(e.DB.LogData(nil, pebble.Sync))

				opts := mvcc.EngineOptions(fs)
				opts.EnsureDefaults()
				file, err := fs.Create("data/table.sst", "test")
				check(err)
				w := sstable.NewWriter(objstorageprovider.NewFileWritable(file), opts.MakeWriterOptions(6, e.DB.TableFormat()))
				check(w.Set([]byte("b new"), []byte("new")))
				check(w.Close())
				_, err = e.DB.IngestAndExcise(t.Context(), []string{"data/table.sst"}, nil, nil, pebble.KeyRange{Start: []byte("b"), End: []byte("c")})
				check(err)
				if after {
					check(e.DB.Set([]byte("y after"), []byte("v"), pebble.Sync))
				}
				crashed := fs.CrashClone(vfs.CrashCloneCfg{})
				check(e.Close())

				e = openSmall(t, crashed, nil)
				for key, want := range map[string]bool{"b old": false, "b new": true, "y before": true, "y after": after} {
					_, closer, err := e.DB.Get([]byte(key))
					if err == nil {
						check(closer.Close())
					}
					if (err == nil) != want {
						t.Errorf("%q: %v", key, err)
					}
				}
				check(e.Close())
			})
		}
	}
}

// The first memtables are small, so a new engine soon has as many as stop Pebble from deferring a cut.
func TestAnExciseAmongManyMemTablesFlushesThemFirst(t *testing.T) {
	e, err := Open(Standalone(Config{FS: vfs.NewMem(), Dir: "data", NewIDs: func() (uint64, uint64) { return 7, 9 }, MemTableBytes: 256 << 20}))
	if err != nil {
		t.Fatal(err)
	}
	defer e.Close()
	for e.DB.Metrics().MemTable.Count < maxMemTables {
		if err := e.DB.Set([]byte("b"), make([]byte, 64<<10), pebble.NoSync); err != nil {
			t.Fatal(err)
		}
	}
	err = e.GuardExcise(pebble.KeyRange{Start: []byte("b"), End: []byte("c")}, func() error {
		if count := e.DB.Metrics().MemTable.Count; count >= maxMemTables {
			return fmt.Errorf("the cut meets %d memtables", count)
		}
		return nil
	})
	if err != nil {
		t.Error(err)
	}
}
