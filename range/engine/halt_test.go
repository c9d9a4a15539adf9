package engine

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/objstorage/objstorageprovider"
	"github.com/cockroachdb/pebble/v2/sstable"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/hawser-kv/hawser/tests/support/deadline"
)

// injectedFS adds what errorfs omits: errors in reused WALs, and at the close of a written file.
type injectedFS struct {
	vfs.FS
	inject errorfs.InjectorFunc
}

func injected(fs vfs.FS, inject errorfs.InjectorFunc) vfs.FS {
	return &injectedFS{errorfs.Wrap(fs, inject), inject}
}

func (fs *injectedFS) ReuseForWrite(old, name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	if err := fs.Rename(old, name); err != nil {
		return nil, err
	}
	return fs.OpenReadWrite(name, c)
}

func (fs *injectedFS) Create(name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	f, err := fs.FS.Create(name, c)
	if err != nil {
		return nil, err
	}
	return &injectedFile{f, name, fs.inject}, nil
}

type injectedFile struct {
	vfs.File
	name   string
	inject errorfs.InjectorFunc
}

func (f *injectedFile) Close() error {
	return errors.Join(f.File.Close(), f.inject(errorfs.Op{Kind: errorfs.OpFileClose, Path: f.name}))
}

// cloneableFS can be cloned while a halted engine still finishes an operation. MemFS.Link takes the
// lock of clones for reading twice, and so deadlocks with a clone that begins in between.
type cloneableFS struct {
	*vfs.MemFS
	linking sync.Mutex
}

func (fs *cloneableFS) Link(old, name string) error {
	fs.linking.Lock()
	defer fs.linking.Unlock()
	return fs.MemFS.Link(old, name)
}

func (fs *cloneableFS) CrashClone(cfg vfs.CrashCloneCfg) *vfs.MemFS {
	fs.linking.Lock()
	defer fs.linking.Unlock()
	return fs.MemFS.CrashClone(cfg)
}

// modelled is an engine and the states that it may have after a restart. Each key is a letter and
// a digit.
type modelled struct {
	*Engine
	mem *cloneableFS
	mu  sync.Mutex
	// acked has all acknowledged changes, and tried also the one that has not succeeded yet.
	acked, tried map[string]string
}

func modelConfig(fs vfs.FS) Config {
	return Config{
		FS: fs, Dir: "data", NewIDs: func() (uint64, uint64) { return 7, 9 }, MemTableBytes: 128 << 10, Simulated: true,
		Tune: func(o *pebble.Options) {
			o.DisableAutomaticCompactions, o.DisableTableStats = true, true
			o.MaxManifestFileSize = 1 // Rotate often.
		},
	}
}

// openModelled returns an engine with two overlapping tables. Only then does inject take effect.
func openModelled(t *testing.T, abort func(error), inject errorfs.InjectorFunc) *modelled {
	t.Helper()
	var armed atomic.Bool
	m := &modelled{mem: &cloneableFS{MemFS: vfs.NewCrashableMem()}, acked: map[string]string{}}
	cfg := modelConfig(injected(m.mem, func(op errorfs.Op) error {
		if !armed.Load() {
			return nil
		}
		return inject(op)
	}))
	cfg.abort = abort
	var err error
	if m.Engine, err = Open(Standalone(cfg)); err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(m.Complete(), m.put("1"), m.flush(), m.put("2"), m.flush()); err != nil {
		t.Fatal(err)
	}
	m.DB.TestOnlyWaitForCleaning() // Late deletions would shift the numbers of the operations.
	armed.Store(true)
	return m
}

func (m *modelled) change(model func(rows map[string]string), write func() error) error {
	m.mu.Lock()
	m.tried = maps.Clone(m.acked)
	model(m.tried)
	m.mu.Unlock()
	if err := m.Fault.Write(write); err != nil {
		return err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.acked = m.tried
	return nil
}

// put writes below, in and above the span of "q". One value goes to a blob file.
func (m *modelled) put(digit string) error {
	added := map[string]string{"p" + digit: "v", "q" + digit: "v", "r" + digit: strings.Repeat(digit, 2<<10)}
	return m.change(func(rows map[string]string) { maps.Copy(rows, added) }, func() error {
		b := m.DB.NewBatch()
		for k, v := range added {
			if err := b.Set([]byte(k), []byte(v), nil); err != nil {
				return err
			}
		}
		return b.Commit(pebble.Sync)
	})
}

func dropSpan(rows map[string]string) {
	maps.DeleteFunc(rows, func(k, _ string) bool { return k[0] == 'q' })
}

// install replaces the span of "q" as a snapshot does.
func (m *modelled) install() error {
	return m.change(func(rows map[string]string) { dropSpan(rows); rows["q0"] = "ingested" }, func() error {
		const path = "data/snapshot.sst"
		span := pebble.KeyRange{Start: []byte("q"), End: []byte("r")}
		opts := m.Options.Clone()
		opts.EnsureDefaults()
		f, err := opts.FS.Create(path, "snapshot")
		if err != nil {
			return err
		}
		w := sstable.NewWriter(objstorageprovider.NewFileWritable(f), opts.MakeWriterOptions(6, m.DB.TableFormat()))
		if err := errors.Join(w.Set([]byte("q0"), []byte("ingested")), w.Close(), m.CheckExcise(span.Start, span.End)); err != nil {
			return err
		}
		return m.GuardExcise(span, func() error {
			_, err := m.DB.IngestAndExcise(context.Background(), []string{path}, nil, nil, span)
			return err
		})
	})
}

func (m *modelled) erase() error {
	return m.change(dropSpan, func() error { return m.Excise([]byte("q"), []byte("r")) })
}

func (m *modelled) write() error { return m.put("3") }

func (m *modelled) flush() error { return m.Flush(context.Background()) }

func (m *modelled) compact() error {
	return m.DB.Compact(context.Background(), []byte("p"), []byte("s"), false)
}

func (m *modelled) installWhileCompacting() error {
	compacted := make(chan error, 1)
	go func() { compacted <- m.compact() }()
	err := m.install()
	if other := <-compacted; !errors.Is(other, pebble.ErrCancelledCompaction) {
		err = errors.Join(err, other)
	}
	return err
}

// checkRestart reopens what an exit leaves, and what a power failure leaves.
func (m *modelled) checkRestart(t *testing.T, when string) {
	t.Helper()
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, kept := range []int{100, 0} {
		e, err := Open(Standalone(modelConfig(m.mem.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: kept, RNG: rand.New(rand.NewPCG(1, 1))}))))
		if err != nil {
			t.Fatalf("%s, %d%% kept: %v", when, kept, err)
		}
		it, err := e.DB.NewIter(&pebble.IterOptions{LowerBound: []byte("p"), UpperBound: []byte("s")})
		if err != nil {
			t.Fatal(err)
		}
		got := map[string]string{}
		for it.First(); it.Valid(); it.Next() {
			got[string(it.Key())] = string(it.Value())
		}
		if err := errors.Join(it.Close(), e.Close()); err != nil || !maps.Equal(got, m.acked) && !maps.Equal(got, m.tried) {
			t.Errorf("%s, %d%% kept: %v: rows %.8v, want %.8v or %.8v", when, kept, err, got, m.acked, m.tried)
		}
	}
}

type modelStep = func(*modelled) error

// Whichever file operation fails, the engine either halts or completes the work when it is retried.
// A restart then finds every acknowledged change, and no half of another.
func TestEachFileOperationFailsInTurn(t *testing.T) {
	for name, steps := range map[string][]modelStep{
		"flush":                      {(*modelled).write, (*modelled).flush},
		"compaction":                 {(*modelled).compact},
		"snapshot":                   {(*modelled).install},
		"snapshot over a memtable":   {(*modelled).write, (*modelled).install, (*modelled).flush},
		"snapshot during compaction": {(*modelled).installWhileCompacting},
		"erasure":                    {(*modelled).erase},
		"erasure over a memtable":    {(*modelled).write, (*modelled).erase, (*modelled).flush},
	} {
		for _, cause := range []error{syscall.EIO, syscall.ENOSPC} {
			if testing.Short() && (name != "snapshot during compaction" || cause != syscall.EIO) {
				continue
			}
			t.Run(name+"/"+cause.Error(), func(t *testing.T) {
				var n, halts int64
				for reached := true; reached; {
					n++
					var halted bool
					if reached, halted = failOperation(t, n, cause, steps); halted {
						halts++
					}
				}
				if t.Logf("%d operations, %d fatal", n-1, halts); halts == 0 {
					t.Error("no failure was fatal")
				}
			})
		}
	}
}

// failOperation runs the steps and closes the engine, while the nth file operation fails.
func failOperation(t *testing.T, n int64, cause error, steps []modelStep) (reached, halted bool) {
	var count atomic.Int64
	var failed atomic.Pointer[errorfs.Op]
	ended := make(chan error, 2)
	exit := func(err error) { ended <- err; select {} }
	m := openModelled(t, exit, func(op errorfs.Op) error {
		if count.Add(1) != n {
			return nil
		}
		failed.Store(&op)
		return cause
	})
	go func() {
		for _, step := range steps {
			if step(m) == nil {
				continue
			}
			if err := step(m); err != nil {
				ended <- fmt.Errorf("retry: %w", err)
				return
			}
		}
		_ = m.Close() // It may meet the failure, or report what a failed step has leaked.
		ended <- nil
	}()
	err := deadline.Receive(t, ended)
	op := failed.Load()
	when := fmt.Sprintf("operation %d (%+v)", n, op)
	halted = errors.As(err, new(*FatalError))
	switch {
	case err != nil && !(halted && errors.Is(err, cause)):
		t.Fatalf("%s: %v", when, err)
	case halted && cause == syscall.ENOSPC && isTable(op.Path):
		t.Errorf("%s: a table that does not fit is fatal", when)
	case !halted && op != nil && writesData(*op) && (isLog(op.Path) || strings.Contains(op.Path, "MANIFEST")):
		t.Errorf("%s: the engine ran on", when)
	}
	m.checkRestart(t, when)
	return op != nil, halted
}

func writesData(op errorfs.Op) bool {
	return slices.Contains([]errorfs.OpKind{errorfs.OpFileWrite, errorfs.OpFileSync, errorfs.OpFileSyncData}, op.Kind)
}

// The ingest's edit is in the manifest but not in memory. A compaction of the tables that it has cut
// would bring the excised rows back.
func TestNothingIsWrittenAfterAFailedManifestSync(t *testing.T) {
	var failed atomic.Bool
	m := openModelled(t, nil, func(op errorfs.Op) error {
		switch {
		case failed.Load() && op.Kind.ReadOrWrite() == errorfs.OpIsWrite && op.Kind != errorfs.OpFileClose:
			t.Errorf("after the failure: %+v", op)
		case op.Kind == errorfs.OpFileSync && strings.Contains(op.Path, "MANIFEST"):
			failed.Store(true)
			return syscall.EIO
		}
		return nil
	})
	fs := m.Options.FS
	open, err := fs.Create("data/open", vfs.WriteCategoryUnspecified)
	if err != nil {
		t.Fatal(err)
	}
	if err := m.install(); !errors.Is(err, syscall.EIO) {
		t.Fatalf("install: %v", err)
	}
	errOf := func(_ any, err error) error { return err }
	for i, err := range []error{
		errOf(fs.Create("data/new", "")), errOf(fs.OpenReadWrite("data/new", "")), errOf(fs.ReuseForWrite("data/open", "data/new", "")),
		fs.Link("data/open", "data/new"), fs.Rename("data/open", "data/new"), fs.Remove("data/open"), fs.RemoveAll("data/open"), fs.MkdirAll("data/dir", 0o700),
		errOf(open.Write([]byte{1})), errOf(open.WriteAt([]byte{1}, 0)), errOf(open.SyncTo(1)), open.Sync(), open.SyncData(), open.Preallocate(0, 1),
	} {
		if !errors.Is(err, syscall.EIO) {
			t.Errorf("change %d: %v", i, err)
		}
	}
	if err := m.compact(); err == nil {
		t.Error("a compaction succeeded")
	}
	if err := m.Close(); !errors.Is(err, ErrNotClosed) {
		t.Errorf("close: %v", err)
	}
	m.checkRestart(t, "after the halt")
}

func TestFatalfHaltsWithoutAFailedWrite(t *testing.T) {
	var aborted []error
	m := openModelled(t, func(err error) { aborted = append(aborted, err) }, func(errorfs.Op) error { return nil })
	for i := range 2 {
		err := Guard(func() error { m.Options.Logger.Fatalf("invariant %d", i); return nil })
		if len(aborted) != 1 || err != aborted[0] || err != m.Fault.Err() || err != m.Options.FS.Remove("data/"+identityFile) {
			t.Errorf("got %v, aborted with %v, fault %v", err, aborted, m.Fault.Err())
		}
	}
}

func TestFullDiskUnderTheWALIsErrNoSpace(t *testing.T) {
	m := openModelled(t, nil, func(op errorfs.Op) error {
		if isLog(op.Path) && writesData(op) {
			return syscall.ENOSPC
		}
		return nil
	})
	if err := m.ProbeWrite(); !errors.Is(err, ErrNoSpace) {
		t.Errorf("got %v, want %v", err, ErrNoSpace)
	}
}
