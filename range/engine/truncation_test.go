package engine_test

import (
	"bytes"
	"errors"
	"io"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/record"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/hawser-kv/hawser/range/engine"
)

// truncationPoints returns the lengths in [from, to] at which a test truncates a file: all of
// them if HAWSER_FULL_SIZE is set, otherwise those near either end or near a block boundary, and
// a sample of the rest.
func truncationPoints(from, to int) []int {
	const near = 24 // more than the longest chunk header
	every := os.Getenv("HAWSER_FULL_SIZE") != ""
	var points []int
	for n := from; n <= to; n++ {
		if every || n < from+near || n > to-near || (n+near)%engine.LogBlock < 2*near || n%4001 == 0 {
			points = append(points, n)
		}
	}
	return points
}

// lastFile returns the path of the engine's last file whose name contains part.
func lastFile(t *testing.T, fs vfs.FS, part string) string {
	t.Helper()
	for _, name := range slices.Backward(fileNames(t, fs)) {
		if strings.Contains(name, part) && !strings.HasPrefix(name, "marker") {
			return "data/engine/" + name
		}
	}
	t.Fatalf("no file named %s", part)
	return ""
}

// interruptedWrite is a disk as it was before a write of several blocks to one file, and the
// content of that file after the write.
type interruptedWrite struct {
	before  *vfs.MemFS
	name    string
	content []byte
	rows    int // acknowledged before the write
}

// interrupt records what the write does to the last file whose name contains part. prepare runs
// before the disk is copied.
func interrupt(t *testing.T, part string, prepare, write func(*pebble.DB) error) interruptedWrite {
	t.Helper()
	mem := vfs.NewCrashableMem()
	e, err := engine.Open(engine.Standalone(engine.Config{FS: mem, Dir: "data", NewIDs: func() (uint64, uint64) { return 7, 9 }}))
	if err != nil {
		t.Fatal(err)
	}
	a := &acked{t: t, e: e}
	a.put(20)
	if err := errors.Join(e.Complete(), prepare(e.DB)); err != nil {
		t.Fatal(err)
	}
	w := interruptedWrite{before: all(mem), name: lastFile(t, mem, part), rows: a.next}
	if err := write(e.DB); err != nil {
		t.Fatal(err)
	}
	w.content = read(t, mem, w.name)
	if err := e.Close(); err != nil {
		t.Fatal(err)
	}
	return w
}

// check opens the engine with the file truncated at each point of the write.
func (w interruptedWrite) check(t *testing.T) {
	from := len(read(t, w.before, w.name))
	if len(w.content)-from < 2*engine.LogBlock {
		t.Fatalf("the write covers only bytes %d to %d of %s", from, len(w.content), w.name)
	}
	open := func(n, zeros int) {
		fs := all(w.before)
		write(t, fs, w.name, slices.Concat(w.content[:n], make([]byte, zeros)))
		e, err := engine.Open(engine.Standalone(engine.Config{FS: fs, Dir: "data", MustExist: true}))
		if err != nil {
			t.Fatalf("truncated at byte %d of %d, then %d zeros: %v", n, len(w.content), zeros, err)
		}
		if lost := missing(t, e, w.rows); lost > 0 {
			t.Errorf("truncated at byte %d of %d: %d acknowledged rows are lost", n, len(w.content), lost)
		}
		if err := e.Close(); err != nil {
			t.Fatal(err)
		}
	}
	for _, n := range truncationPoints(from, len(w.content)-1) {
		open(n, 0)
	}
	// A power failure can leave the new size of the file without the data.
	for n := engine.LogBlock; n < len(w.content); n += engine.LogBlock {
		open(n, len(w.content)-n)
	}
}

func TestManifestTruncatedInARecordOfSeveralBlocksOpens(t *testing.T) {
	// The record of a flush contains the first and the last key of the new table.
	interrupt(t, "MANIFEST",
		func(db *pebble.DB) error { return db.Set(bytes.Repeat([]byte("z"), 70_000), nil, pebble.Sync) },
		(*pebble.DB).Flush,
	).check(t)
}

func TestLogTruncatedInARecordOfSeveralBlocksOpens(t *testing.T) {
	interrupt(t, ".log",
		func(*pebble.DB) error { return nil },
		func(db *pebble.DB) error { return db.Set([]byte("z"), bytes.Repeat([]byte("v"), 70_000), pebble.Sync) },
	).check(t)
}

// A record that starts in the last bytes of a block begins with padding or with an empty chunk.
func TestManifestRecordsAtTheEndOfABlock(t *testing.T) {
	if testing.Short() {
		t.Skip("make test-long runs it")
	}
	const header = 7
	for _, left := range []int{0, header - 1, header, header + 1} {
		fs := vfs.NewMem()
		e, err := openEngine(fs)
		if err != nil {
			t.Fatal(err)
		}
		name := lastFile(t, fs, "MANIFEST")
		if err := e.Close(); err != nil {
			t.Fatal(err)
		}
		var manifest bytes.Buffer
		records := record.NewWriter(&manifest)
		for _, size := range []int{engine.LogBlock - header - left, engine.LogBlock + 100} {
			r, err := records.Next()
			if err == nil {
				_, err = io.WriteString(r, strings.Repeat("x", size))
			}
			if err := errors.Join(err, records.Flush()); err != nil {
				t.Fatal(err)
			}
		}
		content := manifest.Bytes()
		for _, n := range truncationPoints(engine.LogBlock-left, len(content)) {
			write(t, fs, name, bytes.Clone(content[:n]))
			if err := engine.CheckLog(fs, "data"); err != nil {
				t.Fatalf("%d bytes left in the block, truncated at byte %d of %d: %v", left, n, len(content), err)
			}
		}
		// A complete record with a wrong byte in any of its chunks is still corruption.
		for _, i := range []int{engine.LogBlock + 3, engine.LogBlock + header, 2*engine.LogBlock + 4, 2*engine.LogBlock + 6, len(content) - 1} {
			damaged := bytes.Clone(content)
			damaged[i] ^= 1
			write(t, fs, name, damaged)
			if err := engine.CheckLog(fs, "data"); !errors.Is(err, engine.ErrDamaged) {
				t.Errorf("%d bytes left in the block, byte %d of %d is wrong: %v", left, i, len(content), err)
			}
		}
	}
}

// Releases 904331f and 23f513a wrote this version. Pebble upgrades a store to the configured
// version when it opens it, and an older binary cannot open the result.
func TestPebbleFormatVersionIsPinned(t *testing.T) {
	e, err := openEngine(vfs.NewMem())
	if err != nil {
		t.Fatal(err)
	}
	if got := e.DB.FormatMajorVersion(); got != 24 {
		t.Errorf("the engine has format major version %d, want 24", got)
	}
	if err := e.Close(); err != nil {
		t.Fatal(err)
	}
}
