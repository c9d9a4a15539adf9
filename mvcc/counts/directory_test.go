package counts

import (
	"bytes"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
)

// A directory against the plain list of the runs that it should hold: each key has
// its run, and each stored row is that of a run or obsolete.
func TestDirectoryAgreesWithAList(t *testing.T) {
	for seed := range uint64(20) {
		d := &directoryTest{t: t, rng: rand.New(rand.NewPCG(seed, 1)), rows: map[uint64]bool{}}
		d.list = []*run{newRun(nil, 8)}
		d.dir = newDirectory(slices.Clone(d.list), maxPageRuns)
		for range 400 {
			switch d.rng.IntN(8) {
			case 0, 1, 2, 3:
				d.replace()
			case 4:
				d.replaceSpan()
			case 5:
				d.store()
			case 6:
				d.merge()
			}
			d.check()
		}
	}
}

type directoryTest struct {
	t    *testing.T
	rng  *rand.Rand
	dir  directory
	list []*run
	rows map[uint64]bool // IDs of the stored runs
	ids  uint64
}

func (d *directoryTest) key() []byte { return fmt.Appendf(nil, "k%05d", d.rng.IntN(100000)) }

// runsFrom makes runs that begin in [start, end), the first at start.
func (d *directoryTest) runsFrom(start, end []byte, n int) []*run {
	starts := [][]byte{start}
	for range n {
		if k := d.key(); bytes.Compare(k, start) > 0 && (end == nil || bytes.Compare(k, end) < 0) {
			starts = append(starts, k)
		}
	}
	slices.SortFunc(starts, bytes.Compare)
	var runs []*run
	for _, s := range slices.CompactFunc(starts, bytes.Equal) {
		r := newRun(s, 8)
		r.count = int64(d.rng.IntN(5))
		r.weight = r.count
		r.boundary = d.rng.IntN(10) == 0
		runs = append(runs, r)
	}
	return runs
}

func (d *directoryTest) end(i int) []byte {
	if i+1 == len(d.list) {
		return nil
	}
	return d.list[i+1].start
}

func (d *directoryTest) replace() {
	i := d.rng.IntN(len(d.list))
	runs := d.runsFrom(d.list[i].start, d.end(i), d.rng.IntN(30))
	at, _, ok := d.dir.locate(d.list[i])
	if !ok {
		d.t.Fatalf("run %q is not found", d.list[i].start)
	}
	d.dir.replace(at, runs...)
	d.list = slices.Replace(d.list, i, i+1, runs...)
}

func (d *directoryTest) replaceSpan() {
	i := d.rng.IntN(len(d.list))
	j := min(len(d.list), i+1+d.rng.IntN(100))
	lo, hi := d.list[i].start, d.end(j-1)
	runs := d.runsFrom(lo, hi, d.rng.IntN(60))
	d.dir.replaceSpan(lo, hi, runs)
	d.list = slices.Replace(d.list, i, j, runs...)
}

// store does what Checkpoint does.
func (d *directoryTest) store() {
	clear(d.rows)
	for _, r := range d.list {
		d.ids++
		r.storage, d.rows[d.ids] = storage{id: d.ids}, true
	}
}

func (d *directoryTest) merge() {
	const small = 6
	var count int64
	boundaries := map[string]bool{}
	for _, r := range d.list {
		count += r.count
		if r.boundary {
			boundaries[string(r.start)] = true
		}
	}
	d.dir.merge(span{}, small)
	d.list = d.list[:0:0]
	for _, p := range d.dir.pages {
		d.list = append(d.list, p.runs...)
	}
	for i, r := range d.list {
		count -= r.count
		delete(boundaries, string(r.start))
		if i > 0 && !r.boundary && d.list[i-1].weight+r.weight <= small {
			d.t.Fatalf("runs %q and %q are small and apart", d.list[i-1].start, r.start)
		}
	}
	if count != 0 || len(boundaries) > 0 {
		d.t.Fatalf("a merge lost %d keys and the boundaries %v", count, boundaries)
	}
}

func (d *directoryTest) check() {
	d.t.Helper()
	var runs []*run
	for _, p := range d.dir.pages {
		if len(p.runs) == 0 || len(p.runs) > maxPageRuns {
			d.t.Fatalf("page of %d runs", len(p.runs))
		}
		var count int64
		for _, r := range p.runs {
			count += r.count
		}
		if p.count != count {
			d.t.Fatalf("page %q: %d, its runs %d", p.runs[0].start, p.count, count)
		}
		runs = append(runs, p.runs...)
	}
	if !slices.Equal(runs, d.list) {
		d.t.Fatalf("%d runs, want %d", len(runs), len(d.list))
	}
	key := d.key()
	i := len(d.list) - 1
	for bytes.Compare(d.list[i].start, key) > 0 {
		i--
	}
	_, r := d.dir.run(key)
	if r != d.list[i] {
		d.t.Fatalf("%q is in run %q, want %q", key, r.start, d.list[i].start)
	}
	if _, end, ok := d.dir.locate(r); !ok || !sameEnd(end, d.end(i)) {
		d.t.Fatalf("run %q ends at %q (%v), want %q", r.start, end, ok, d.end(i))
	}
	if lo, hi := d.dir.around(r.start, d.end(i)); !bytes.Equal(lo, r.start) || !sameEnd(hi, d.end(i)) {
		d.t.Fatalf("around run %q: %q to %q", r.start, lo, hi)
	}
	var ids []uint64
	for _, r := range d.list {
		if r.gone {
			d.t.Fatalf("run %q is gone", r.start)
		}
		if r.id != 0 {
			ids = append(ids, r.id)
		}
		for _, old := range r.obsolete {
			ids = append(ids, old.id)
		}
	}
	if slices.Sort(ids); !slices.Equal(ids, slices.Sorted(maps.Keys(d.rows))) {
		d.t.Fatalf("the runs know of the rows %v, and there are %v", ids, d.rows)
	}
}
