package host

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"strings"
	"sync"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/hawser-kv/hawser/internal/capacity/shortage"
	"github.com/hawser-kv/hawser/internal/durable"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/range/engine"
	"github.com/hawser-kv/hawser/range/replica"
	"github.com/hawser-kv/hawser/range/snapshot"
)

// Readers skip a corrupt block under a range deletion, but an excise beside it would still drop
// the rest of its table.
func TestInstallBesideADeletedCorruptBlockLosesNothing(t *testing.T) {
	for _, c := range []struct {
		corrupt, deleteFrom, deleteTo string
		atEnd                         bool
	}{{"m", "g05000", "n00500", false}, {"t", "n05000", "u00500", true}} {
		t.Run(c.corrupt, func(t *testing.T) {
			r, ranges := fourRanges(t)
			r = r.corruptBlock(c.corrupt)
			lower, upper := mvcc.VersionSpan([]byte(c.deleteFrom), []byte(c.deleteTo))
			must(t, r.engine.DB.DeleteRange(lower, upper, pebble.Sync))
			var edge *snapshot.EdgeError
			if err := r.await(r.receive(stream(t, ranges[2], "n"))); !errors.As(err, &edge) || edge.AtEnd != c.atEnd || !engine.IsDamage(err) {
				t.Errorf("install: %v, at edge %+v", err, edge)
			}
			must(t, r.engine.DB.Flush()) // An excise may wait for it.
			for _, key := range []string{"a00000", "u05000"} {
				it, err := r.engine.DB.NewIter(nil)
				must(t, err)
				lower, upper := mvcc.VersionSpan([]byte(key), []byte(key+"\x00"))
				if !it.SeekGE(lower) || bytes.Compare(it.Key(), upper) >= 0 {
					t.Errorf("key %s is lost", key)
				}
				must(t, it.Close())
			}
		})
	}
}

// corruptEntry lies in the middle of the log that withCorruptLog writes.
const corruptEntry = 1500

// withCorruptLog returns a disk with ranges 1 and 2. One block of the second's log is corrupt.
func withCorruptLog(t *testing.T) *vfs.MemFS {
	r := newReceiver(t, descriptor(1, "", "m"), descriptor(2, "m", ""))
	r.fill("n", 10, 2)
	entry := func(index uint64) []byte {
		data := make([]byte, 200)                                                  // too small for a blob file
		_, _ = rand.NewChaCha8([32]byte{byte(index), byte(index >> 8)}).Read(data) // never fails
		return data
	}
	for index := uint64(corruptEntry - 500); index < corruptEntry+500; index++ {
		must(t, r.engine.DB.Set(durable.LogEntryKey(2, index), entry(index), pebble.NoSync))
	}
	b := r.engine.DB.NewBatch()
	must(t, errors.Join(replica.StageCorruptMark(b, 2, replica.AnyReplica), b.Commit(pebble.Sync), r.cfg.MVCC.Close(), r.engine.DB.Flush()))
	fs := r.disk.FS.(*vfs.MemFS).CrashClone(vfs.CrashCloneCfg{})
	names, err := fs.List("data/engine")
	must(t, err)
	for _, name := range names {
		if !strings.HasSuffix(name, ".sst") {
			continue
		}
		f, err := fs.OpenReadWrite("data/engine/"+name, "test")
		must(t, err)
		table, err := io.ReadAll(f)
		must(t, err)
		if at := bytes.Index(table, entry(corruptEntry)[100:132]); at >= 0 {
			_, err = f.WriteAt([]byte{^table[at]}, int64(at))
		}
		must(t, errors.Join(err, f.Sync(), f.Close()))
	}
	return fs
}

// hasCorruptEntry reports whether a table still includes the block that withCorruptLog has changed.
func (r *receiver) hasCorruptEntry() bool {
	return engine.IsDamage(r.engine.CheckExcise(durable.LogEntryKey(2, corruptEntry), durable.LogEntryKey(2, corruptEntry+1)))
}

// crashingFS keeps what a crash would leave whenever a table is opened.
type crashingFS struct {
	*vfs.MemFS
	mu      sync.Mutex
	crashes []*vfs.MemFS
}

func (f *crashingFS) Open(name string, opts ...vfs.OpenOption) (vfs.File, error) {
	if strings.HasSuffix(name, ".sst") {
		f.mu.Lock()
		f.crashes = append(f.crashes, f.CrashClone(vfs.CrashCloneCfg{}))
		f.mu.Unlock()
	}
	return f.MemFS.Open(name, opts...)
}

func (f *crashingFS) take() (crashes []*vfs.MemFS) {
	f.mu.Lock()
	defer f.mu.Unlock()
	crashes, f.crashes = f.crashes, nil
	return crashes
}

func TestInterruptedRemovalStillDropsACorruptLog(t *testing.T) {
	d := descriptor(2, "m", "")
	finish := func(t *testing.T, r *receiver) {
		must(t, r.await(r.remove(d, 2)))
		must(t, r.engine.DB.Flush())
		if r.wantGone(d); r.hasCorruptEntry() {
			t.Error("the corrupt block is left")
		}
	}
	disk := &crashingFS{MemFS: withCorruptLog(t)}
	r := openReceiver(t, disk)
	if !r.hasCorruptEntry() {
		t.Fatal("no block is corrupt")
	}
	disk.take()
	finish(t, r)
	for i, fs := range disk.take() {
		t.Run(fmt.Sprint("crash ", i), func(t *testing.T) { finish(t, openReceiver(t, fs)) })
	}
	t.Run("shortage", func(t *testing.T) {
		r := openReceiver(t, withCorruptLog(t))
		r.disk.short.Store(true)
		err := r.await(r.remove(d, 2))
		if r.disk.short.Store(false); !shortage.Is(err) {
			t.Errorf("without file descriptors: %v", err)
		}
		finish(t, r)
	})
}
