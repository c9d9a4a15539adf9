package engine

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/hawser-kv/hawser/tests/support/deadline"
)

func TestBlockThatFailsAfterCheckExciseHalts(t *testing.T) {
	for _, overMemTable := range []bool{false, true} {
		var broken atomic.Bool
		ended := make(chan error, 2)
		m := openModelled(t, func(err error) { ended <- err; select {} }, func(op errorfs.Op) error {
			if broken.Load() && op.Kind == errorfs.OpFileReadAt && op.Offset == 0 {
				return syscall.EIO
			}
			return nil
		})
		span := pebble.KeyRange{Start: []byte("q"), End: []byte("r")}
		err := m.CheckExcise(span.Start, span.End)
		if err == nil && overMemTable {
			err = m.write()
		}
		if err != nil {
			t.Fatal(err)
		}
		broken.Store(true)
		go func() {
			ended <- errors.Join(m.change(dropSpan, func() error {
				return m.GuardExcise(span, func() error { return m.DB.Excise(t.Context(), span) })
			}), m.flush())
		}()
		if err := deadline.Receive(t, ended); !errors.As(err, new(*FatalError)) {
			t.Errorf("over a memtable: %v: %v", overMemTable, err)
		}
		m.checkRestart(t, "after the halt")
	}
}

// blocks is an engine with one table of 100 rows, each in a block of its own, on a disk that can go bad.
type blocks struct {
	*Engine
	t     *testing.T
	mem   *vfs.MemFS
	table string
	// unreadable is an offset in the table at which reads fail, or -1.
	unreadable atomic.Int64
	// garbleOnce makes the next read of row 70 return a wrong byte.
	garbleOnce atomic.Bool
	ended      chan error
}

func rowKey(i int) []byte { return fmt.Appendf(nil, "k%03d", i) }

func rowValue(i int) []byte {
	v := make([]byte, 8<<10)
	_, _ = rand.NewChaCha8([32]byte{byte(i)}).Read(v) // never fails
	return v
}

func (b *blocks) must(err error) {
	b.t.Helper()
	if err != nil {
		b.t.Fatal(err)
	}
}

func (b *blocks) open(mem *vfs.MemFS) {
	var err error
	b.mem = mem
	b.Engine, err = Open(Standalone(Config{
		FS: unreadableFS{mem, b}, Dir: "data", NewIDs: func() (uint64, uint64) { return 7, 1 }, ClusterVersion: 1, // no blob files
		abort: func(err error) { b.ended <- err; select {} },
		Tune:  func(o *pebble.Options) { o.DisableAutomaticCompactions, o.DisableTableStats = true, true },
	}))
	b.must(err)
}

type unreadableFS struct {
	vfs.FS
	b *blocks
}

func (fs unreadableFS) Open(name string, opts ...vfs.OpenOption) (vfs.File, error) {
	f, err := fs.FS.Open(name, opts...)
	if err != nil || !isTable(name) {
		return f, err
	}
	return unreadableFile{f, fs.b}, nil
}

type unreadableFile struct {
	vfs.File
	b *blocks
}

func (f unreadableFile) ReadAt(p []byte, offset int64) (int, error) {
	if at := f.b.unreadable.Load(); offset <= at && at < offset+int64(len(p)) {
		return 0, syscall.EIO
	}
	n, err := f.File.ReadAt(p, offset)
	if at := bytes.Index(p[:n], rowValue(70)[100:132]); at >= 0 && f.b.garbleOnce.Swap(false) {
		p[at] = ^p[at]
	}
	return n, err
}

func openBlocks(t *testing.T) *blocks {
	b := &blocks{t: t, ended: make(chan error, 2)}
	b.unreadable.Store(-1)
	b.open(vfs.NewCrashableMem())
	b.must(b.Complete())
	rows := b.DB.NewBatch()
	for i := range 100 {
		b.must(rows.Set(rowKey(i), rowValue(i), nil))
	}
	b.must(errors.Join(rows.Commit(pebble.Sync), b.DB.Flush()))
	levels, err := b.DB.SSTables(pebble.WithKeyRangeFilter(rowKey(0), rowKey(100)))
	if b.must(err); len(levels[0]) != 1 {
		t.Fatalf("tables: %v", levels)
	}
	b.table = "data/engine/" + levels[0][0].BackingSSTNum.String() + ".sst"
	return b
}

// spoil makes the block of a row unreadable or corrupt.
func (b *blocks) spoil(row int, corrupt bool) {
	f, err := b.mem.OpenReadWrite(b.table, vfs.WriteCategoryUnspecified)
	b.must(err)
	table, err := io.ReadAll(f)
	b.must(err)
	if at := bytes.Index(table, rowValue(row)[100:132]); corrupt {
		_, err = f.WriteAt([]byte{^table[at]}, int64(at))
	} else {
		b.unreadable.Store(int64(at))
	}
	b.must(errors.Join(err, f.Sync(), f.Close()))
}

func (b *blocks) read(row int) error {
	_, closer, err := b.DB.Get(rowKey(row))
	if err != nil {
		return err
	}
	return closer.Close()
}

// excise drops rows 30 to 69, and returns its error or that of the halt. meanwhile runs under the guard.
func (b *blocks) excise(meanwhile func()) error {
	span := pebble.KeyRange{Start: rowKey(30), End: rowKey(70)}
	go func() {
		b.ended <- errors.Join(b.GuardExcise(span, func() error { meanwhile(); return b.DB.Excise(b.t.Context(), span) }), b.DB.Flush())
	}()
	return deadline.Receive(b.t, b.ended)
}

// The block has failed a reader, and another excise has passed its check, before the cut begins. The
// next start must work although the block stays bad.
func TestEdgeBlockThatGoesBadAfterTheCheckLosesNoRows(t *testing.T) {
	for _, corrupt := range []bool{false, true} {
		for _, overMemTable := range []bool{false, true} {
			t.Run(fmt.Sprintf("corrupt=%v/overMemTable=%v", corrupt, overMemTable), func(t *testing.T) {
				b := openBlocks(t)
				b.must(b.CheckExcise(rowKey(30), rowKey(70)))
				if b.spoil(70, corrupt); b.read(70) == nil {
					t.Fatal("the block is readable")
				}
				b.must(b.CheckExcise(rowKey(10), rowKey(20)))
				if err := b.excise(func() {
					if overMemTable {
						_ = b.DB.Set(rowKey(50), nil, pebble.Sync) // cannot fail
					}
				}); !errors.As(err, new(*FatalError)) {
					t.Errorf("the excise ends with %v", err)
				}
				opened := make(chan error, 1)
				go func() {
					b.open(b.mem.CrashClone(vfs.CrashCloneCfg{}))
					opened <- errors.Join(b.read(0), b.read(29), b.read(99), b.Close())
				}()
				b.must(deadline.Receive(t, opened))
			})
		}
	}
}

// The block is good again when the engine looks for the cause, but the cut has taken it for the end
// of the table.
func TestChecksumErrorThatDoesNotRecurInACutHalts(t *testing.T) {
	b := openBlocks(t)
	if err := b.excise(func() { b.garbleOnce.Store(true) }); !errors.As(err, new(*FatalError)) {
		t.Errorf("the excise ends with %v; reading a row behind its span: %v", err, b.read(99))
	}
}

func TestFirstCorruptionInADeferredCutHalts(t *testing.T) {
	b := openBlocks(t)
	b.must(b.DB.Set(rowKey(50), nil, pebble.Sync))
	b.spoil(70, true)
	if err := b.excise(func() {}); !errors.As(err, new(*FatalError)) {
		t.Errorf("the excise ends with %v", err)
	}
}

// It makes no difference whether the block has failed before.
func TestBadBlockAwayFromTheEdgesDoesNotStopAnExcise(t *testing.T) {
	for _, corrupt := range []bool{false, true} {
		for _, row := range []int{50, 90} {
			b := openBlocks(t)
			b.spoil(row, corrupt)
			var failed error
			if err := b.excise(func() { failed = b.read(row) }); err != nil || failed == nil {
				t.Fatalf("corrupt=%v, row %d: the read ends with %v, and the excise with %v", corrupt, row, failed, err)
			}
			b.must(errors.Join(b.read(29), b.read(70), b.read(99), b.Close()))
		}
	}
}
