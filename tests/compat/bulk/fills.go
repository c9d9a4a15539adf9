package bulk

import (
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/tests/compat"
)

// order is the order in which a fill writes its keys.
type order string

const (
	ascending  order = "ascending"
	descending order = "descending"
	shuffled   order = "shuffled"
)

// fill describes the puts of all keys of a block.
type fill struct {
	block
	order order
	// suffix puts new keys between those of the block.
	suffix string
	large  bool
	lease  int64
}

func (r *run) drawFill(width int) fill {
	return fill{block: r.drawBlock(width), order: oneOf(r.rng, r.mix.Orders...)}
}

// grow adds new keys at one end of a table.
func (r *run) grow() {
	t := oneOf(r.rng, r.tables...)
	if r.chance(r.mix.NewTables) {
		t = r.addTable(oneOf(r.rng, 'b', 'k', lastGroup))
	}
	r.extend(t, oneOf(r.rng, r.mix.Orders...))
}

// appendTable writes ascending keys above all others, as a log does. The store has shortcuts for
// that which no other fill reliably takes.
func (r *run) appendTable() { r.extend(r.addTable(lastGroup), ascending) }

func (r *run) extend(t *table, o order) {
	width := between(r.rng, 2*runKeys, max(5*runKeys, r.mix.Keys/10))
	f := fill{block: block{t, t.hi, t.hi + width}, order: o}
	if f.order == descending {
		f.block = block{t, t.lo - width, t.lo}
	}
	r.fill(f)
}

// refill overwrites keys, creates deleted ones again, or inserts keys between them.
func (r *run) refill() {
	f := r.drawFill(r.drawWidth())
	f.suffix = oneOf(r.rng, "", "", "/a", "\x00")
	r.fill(f)
}

func (r *run) writeLargeValues() {
	f := r.drawFill(between(r.rng, 100, 100+min(r.mix.Keys/75, 2*runKeys)))
	f.large = true
	r.fill(f)
	key := r.focus.key()
	r.write(compat.Put, &pb.PutRequest{Key: key, Value: r.value(between(r.rng, 32<<10, 1<<20)), PrevKv: true})
	r.write(compat.Put, &pb.PutRequest{Key: key, IgnoreValue: true, PrevKv: r.chance(50)})
}

// writeChains gives a few neighbouring keys many versions.
func (r *run) writeChains() {
	f, versions := r.drawFill(between(r.rng, 10, 40)), between(r.rng, 20, 100)
	f.large = r.chance(20)
	r.note("write %d versions of %v, large=%t", versions, f.span(), f.large)
	for range versions {
		r.putAll(f, r.numbers(f))
	}
}

func (r *run) fill(f fill) {
	batch := oneOf(r.rng, 40, 100, 128, 500, 1000)
	if f.large {
		batch = min(batch, 128) // stays below the limit of a request
	}
	r.note("fill %v %s by %d, suffix=%q large=%t lease=%d", f.span(), f.order, batch, f.suffix, f.large, f.lease)
	for numbers := range slices.Chunk(r.numbers(f), batch) {
		r.putAll(f, numbers)
		if r.chance(r.mix.Aim) {
			r.countToEdge(place{f.table, r.focus.n + between(r.rng, -runKeys/2, runKeys/2)})
		}
	}
	for n := f.lo; n < f.hi; n += between(r.rng, 1, runKeys) {
		r.countToEdge(place{f.table, n})
	}
}

// numbers returns the numbers of a fill in its order.
func (r *run) numbers(f fill) []int {
	numbers := make([]int, f.hi-f.lo)
	for i := range numbers {
		numbers[i] = f.lo + i
	}
	switch f.order {
	case descending:
		slices.Reverse(numbers)
	case shuffled:
		shuffle(r.rng, numbers)
	}
	return numbers
}

// putAll writes keys of a fill in one transaction, and may read in it and after it.
func (r *run) putAll(f fill, numbers []int) {
	t, value, prevKV := f.table, r.smallValue, r.chance(20)
	if f.large {
		value = r.largeValue
	}
	var ops []*pb.RequestOp
	for _, n := range numbers {
		ops = append(ops, putOp(&pb.PutRequest{Key: append(t.key(n), f.suffix...), Value: value(), Lease: f.lease, PrevKv: prevKV}))
		t.lo, t.hi, r.focus = min(t.lo, n), max(t.hi, n+1), place{t, n}
	}
	if r.chance(5) {
		ops = slices.Insert(ops, r.rng.IntN(len(ops)+1), r.drawRangeOp())
	}
	r.write(compat.Txn, &pb.TxnRequest{Success: ops})
	for range (len(numbers) + r.rng.IntN(r.mix.ReadEvery)) / r.mix.ReadEvery {
		r.readOnce()
	}
}
