package mvcc

import (
	"fmt"
	"math/rand/v2"
	"os"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2"

	"github.com/hawser-kv/hawser/internal/scratch"
	"github.com/hawser-kv/hawser/proto/importmark"
)

func TestAnOutlineYieldsWhatItsVersionsDo(t *testing.T) {
	h, rng := newHistory(t), rand.New(rand.NewPCG(1, 2))
	h.s.reader.heads.exist.Store(true)
	for range 300 {
		key := fmt.Sprint("k\x00", rng.IntN(9))
		if rng.IntN(4) == 0 {
			h.txn(then(opDelete(key, "")))
			continue
		}
		put := opPut(key).GetRequestPut()
		put.Value, put.Lease = make([]byte, rng.IntN(2*LargeRowBytes)), -rng.Int64N(2)
		h.do(&Request{Put: put})
	}
	r, versions := h.s.Replace(nil, nil, 0), newOutline(t)
	must(t, r.eachVersion(func(key, row []byte, _ int) error { versions.Add(key, row); return nil }))
	must(t, h.s.reader.raiseThresholds(ThresholdsWithin([]byte("k\x003"), []byte("k\x007"), h.rev/2, 0), 0, pebble.NoSync))
	derive := func(from int64) string {
		var out strings.Builder
		d := h.s.NewDeriver()
		must(t, r.eachVersion(func(key, row []byte, size int) error {
			return d.rows(key, row, size, func(k, v []byte) error { _, err := fmt.Fprintf(&out, "%x=%x\n", k, v); return err })
		}))
		must(t, h.s.outlined(nil, nil, r.Outline, func() {}).History(nil, nil, from, func(key []byte, rev int64, delta int) error {
			_, err := fmt.Fprintln(&out, key, rev, delta)
			return err
		}))
		return out.String()
	}
	for from, db := int64(0), h.s.db; from <= h.rev; from += 3 {
		plain := derive(from)
		r.Outline, h.s.db, h.s.reader.db = versions, nil, nil // any read of the engine would panic
		got := derive(from)
		if r.Outline, h.s.db, h.s.reader.db = nil, db, db; got != plain {
			t.Fatalf("from revision %d, the outline yields\n%s\nand the versions\n%s", from, got, plain)
		}
	}
	// An imported key begins later than its create revision says.
	b := h.s.db.NewBatch()
	must(t, h.s.Apply(b, h.rev+1, []Effect{{Key: []byte("z"), CreateRevision: 2, Version: 7, Origin: importmark.ImportAdded}}))
	must(t, b.Commit(nil))
	plain, imported := derive(0), newOutline(t)
	must(t, r.eachVersion(func(key, row []byte, _ int) error { imported.Add(key, row); return nil }))
	r.Outline = imported
	want(t, "history with an import", derive(0), plain)
}

func newOutline(t *testing.T) *Outline {
	o := &Outline{Create: func() (scratch.RunFile, error) { return os.CreateTemp(t.TempDir(), "") }}
	t.Cleanup(o.Close)
	return o
}
