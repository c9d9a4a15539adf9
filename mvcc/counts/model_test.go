package counts

import (
	"bytes"
	"errors"
	"math"
	"slices"
	"sort"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/hawser-kv/hawser/internal/durable"
)

// model is the keyspace as a plain list of changes. It is also the Scanner: it
// shows what is committed, as MVCC versions do.
type model struct {
	keys   map[string][]keyChange // per key in growing revisions
	hidden map[string]int64       // per key, the first revision whose batch is not committed
	looks  []span                 // CountAt was asked for
	// thresholds ascend, from the empty key. Each holds until the next.
	thresholds []threshold
}

// threshold is the GC threshold of the keys from start on.
type threshold struct {
	start string
	rev   int64
}

// thresholdsOf returns the lowest and the highest threshold in a span.
func (m *model) thresholdsOf(start, end []byte) (lowest, highest int64) {
	var revs []int64
	for i, t := range m.thresholds {
		if (end == nil || t.start < string(end)) && (i+1 == len(m.thresholds) || string(start) < m.thresholds[i+1].start) {
			revs = append(revs, t.rev)
		}
	}
	if revs == nil {
		return 0, 0
	}
	return slices.Min(revs), slices.Max(revs)
}

func (m *model) lowest(start, end []byte) int64 {
	lowest, _ := m.thresholdsOf(start, end)
	return lowest
}

func (m *model) GapFloor(start, end []byte) int64 {
	_, highest := m.thresholdsOf(start, end)
	return highest
}

func newModel() *model {
	return &model{keys: map[string][]keyChange{}, hidden: map[string]int64{}}
}

func (m *model) add(key string, rev int64, delta int64) {
	m.keys[key] = append(m.keys[key], keyChange{[]byte(key), rev, delta})
}

func (m *model) live(key string) bool {
	var n int64
	for _, c := range m.keys[key] {
		n += c.delta
	}
	return n > 0
}

func (m *model) sorted(start, end []byte) []string {
	var out []string
	for k := range m.keys {
		if bytes.Compare([]byte(k), start) >= 0 && (end == nil || bytes.Compare([]byte(k), end) < 0) {
			out = append(out, k)
		}
	}
	sort.Strings(out)
	return out
}

// count is what Index.Count must say.
func (m *model) count(start, end []byte, rev int64) int64 {
	var n int64
	for k, list := range m.keys {
		if bytes.Compare([]byte(k), start) < 0 || end != nil && bytes.Compare([]byte(k), end) >= 0 {
			continue
		}
		for _, c := range list {
			if c.rev <= rev {
				n += c.delta
			}
		}
	}
	return n
}

func (m *model) CountAt(start, end []byte, rev, every int64, mark func(key []byte)) (int64, error) {
	m.looks = append(m.looks, span{start, end})
	if rev < m.GapFloor(start, end) {
		return 0, ErrForgotten
	}
	if every == 0 {
		return m.count(start, end, rev), nil
	}
	var n int64
	for _, k := range m.sorted(start, end) {
		if m.count([]byte(k), []byte(k+"\x00"), rev) == 0 {
			continue
		}
		if n != 0 && n%every == 0 {
			mark([]byte(k))
		}
		n++
	}
	return n, nil
}

func (m *model) History(start, end []byte, after int64, fn func(key []byte, rev int64, delta int) error) error {
	for _, k := range m.sorted(start, end) {
		var before int64
		floor := max(after, m.GapFloor([]byte(k), []byte(k+"\x00")))
		// Newest first, as an engine has it.
		for _, c := range slices.Backward(m.keys[k]) {
			hidden := m.hidden[k]
			switch {
			case hidden != 0 && c.rev >= hidden:
			case c.rev <= floor:
				before += c.delta
			default:
				if err := fn(c.key, c.rev, int(c.delta)); err != nil {
					return err
				}
			}
		}
		if before > 0 {
			if err := fn([]byte(k), after, 1); err != nil {
				return err
			}
		}
	}
	return nil
}

// removed drops what the keys of a span have.
func (m *model) removed(start, end []byte) {
	for _, k := range m.sorted(start, end) {
		delete(m.keys, k)
	}
}

func mustCount(t testing.TB, x *Index, start, end []byte, rev int64, scan Scanner) int64 {
	t.Helper()
	n, err := x.Count(start, end, rev, scan)
	if err != nil {
		t.Fatalf("Count(%q, %q, %d): %v", start, end, rev, err)
	}
	return n
}

// check tests the invariants that hold between any two calls.
func (x *Index) check(t testing.TB) {
	t.Helper()
	var before *run
	var listed int64
	for _, p := range x.mu.dir.pages {
		if len(p.runs) == 0 || len(p.runs) > maxPageRuns {
			t.Fatalf("page of %d runs", len(p.runs))
		}
		var count, asOf int64
		for _, r := range p.runs {
			count += r.count
			asOf = max(asOf, r.asOf)
			if r.gone {
				t.Fatalf("run %q is gone", r.start)
			}
			if before == nil && len(r.start) != 0 || before != nil && bytes.Compare(before.start, r.start) >= 0 {
				t.Fatalf("run %q in the wrong place", r.start)
			}
			if before != nil && before.maxKey != nil && bytes.Compare(before.maxKey, r.start) >= 0 {
				t.Fatalf("run %q reaches into %q", before.start, r.start)
			}
			if r.minKey != nil && bytes.Compare(r.minKey, r.start) < 0 {
				t.Fatalf("run %q knows of %q", r.start, r.minKey)
			}
			if r.count < r.hist.sum && r.loaded == 0 && !r.distrusted() || r.hist.newest() > r.asOf {
				t.Fatalf("run %q: count %d, history %d up to %d, as of %d", r.start, r.count, r.hist.sum, r.hist.newest(), r.asOf)
			}
			if r.tied && (r.id != 0 || before.id != 0) || r.obsolete != nil && r.id != 0 {
				t.Fatalf("run %q is stored, and yet waits to be", r.start)
			}
			if r.loaded > p.loaded || r.settled > r.asOf {
				t.Fatalf("run %q: loaded at %d, settled up to %d, as of %d", r.start, r.loaded, r.settled, r.asOf)
			}
			for _, l := range r.lists {
				listed += l.size
			}
			before = r
		}
		if p.count != count || p.asOf != asOf {
			t.Fatalf("page %q: %d as of %d, its runs %d as of %d", p.runs[0].start, p.count, p.asOf, count, asOf)
		}
	}
	d := &x.mu.dir
	if want := fixedBytes(d.runsOf(0, len(d.pages))); d.fixedBytes != want {
		t.Fatalf("runs take %d bytes, %d are counted", want, d.fixedBytes)
	}
	if total := x.listedBytes.Load(); total != listed || total > maxListedBytes {
		t.Fatalf("key lists take %d bytes, %d are counted", listed, total)
	}
}

// starts returns where runs begin.
func (x *Index) starts() []string {
	var out []string
	for _, p := range x.mu.dir.pages {
		for _, r := range p.runs {
			out = append(out, string(r.start))
		}
	}
	return out
}

func apply(t testing.TB, x *Index, b *pebble.Batch, rev int64, changes ...Change) {
	t.Helper()
	if err := x.Apply(b, rev, changes); err != nil {
		t.Fatal(err)
	}
}

// engine is a Pebble engine that can lose what was not synced.
type engine struct {
	fs *vfs.MemFS
	db *pebble.DB
}

func openEngine(t testing.TB, fs *vfs.MemFS) *engine {
	t.Helper()
	db, err := pebble.Open("db", &pebble.Options{FS: fs, FormatMajorVersion: pebble.FormatNewest, Logger: quiet{}})
	if err != nil {
		t.Fatal(err)
	}
	return &engine{fs, db}
}

func (e *engine) commit(t testing.TB, stage func(b *pebble.Batch) error) {
	t.Helper()
	b := e.db.NewBatch()
	if err := errors.Join(stage(b), b.Commit(pebble.NoSync), b.Close()); err != nil {
		t.Fatal(err)
	}
}

func (e *engine) checkpoint(t testing.TB, x *Index) {
	t.Helper()
	x.engine = e.db
	if err := x.Checkpoint(); err != nil {
		t.Fatal(err)
	}
}

// dropHistory leaves the rows as a cluster below version 6 has stored them.
func (e *engine) dropHistory(t testing.TB) {
	t.Helper()
	counts, chunks := durable.MVCCMeta(countPrefix), durable.MVCCMeta(chunkPrefix)
	e.commit(t, func(b *pebble.Batch) error {
		return errors.Join(b.DeleteRange(chunks, prefixEnd(chunks), nil), VisitRows(e.db, counts, func(id, row []byte) error {
			history, _ := cutRow(row, new(int64), new(int64), new(int64))
			return b.Set(slices.Concat(counts, id), row[:len(row)-len(history)], nil)
		}))
	})
}

// load returns the stored index, for which every mismatch is a failure, and how often it had to read keys.
func (e *engine) load(t testing.TB, forgotten int64, opts Options, keys Scanner) (x *Index, scans int) {
	t.Helper()
	x, err := Load(e.db, forgotten, quietHost, opts)
	if err != nil {
		t.Fatal(err)
	}
	x.OnMismatch(func(start, end []byte, detail string) { t.Errorf("[%q, %q): %s", start, end, detail) })
	scan := &tallyScanner{Scanner: keys}
	if err := x.Recover(scan); err != nil {
		t.Fatal(err)
	}
	x.check(t)
	return x, scan.calls
}

// tallyScanner counts the calls of History.
type tallyScanner struct {
	Scanner
	calls int
}

func (s *tallyScanner) History(start, end []byte, after int64, fn func([]byte, int64, int) error) error {
	s.calls++
	return s.Scanner.History(start, end, after, fn)
}

type quiet struct{}

func (quiet) Infof(string, ...any)  {}
func (quiet) Errorf(string, ...any) {}
func (quiet) Fatalf(format string, args ...any) {
	panic(format)
}

var errScan = errors.New("scan failed")

// failing is a Scanner that fails.
type failing struct{}

func (failing) CountAt(_, _ []byte, _, _ int64, _ func([]byte)) (int64, error) {
	return 0, errScan
}
func (failing) History(_, _ []byte, _ int64, _ func([]byte, int64, int) error) error {
	return errScan
}

const newest = math.MaxInt64

func (failing) GapFloor(_, _ []byte) int64 { return 0 }
