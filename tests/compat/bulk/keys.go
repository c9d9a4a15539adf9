package bulk

import (
	"fmt"
	"strings"
)

// Thresholds of the product, from mvcc/DESIGN.md. Sizes are drawn at and around them.
const (
	runKeys          = 1024
	spanDeletionKeys = 4096
	compressionBytes = 2048
)

// table is a prefix with numbered keys. The numbers in [lo, hi) have been handed out, and it grows
// at both ends. Only etcd knows which keys are live.
type table struct {
	prefix, suffix string
	lo, hi         int
}

// lastGroup is the highest first letter of a table.
const lastGroup = 't'

// addTable adds an empty table after the others with that first letter.
func (r *run) addTable(group rune) *table {
	const middle = 50_000_000
	t := &table{
		prefix: fmt.Sprintf("%c%03d%s", group, len(r.tables), oneOf(r.rng, "/", "/pods/default/", "\x00\xff/")),
		suffix: oneOf(r.rng, "", "", "\x00", strings.Repeat("-long", 12)),
		lo:     middle, hi: middle,
	}
	r.tables = append(r.tables, t)
	return t
}

func (t *table) key(n int) []byte { return fmt.Appendf(nil, "%s%08d%s", t.prefix, n, t.suffix) }

func (t *table) span() span {
	end := []byte(t.prefix)
	end[len(end)-1]++
	return span{[]byte(t.prefix), end}
}

// place is one key of a table.
type place struct {
	table *table
	n     int
}

func (p place) key() []byte { return p.table.key(p.n) }

// block is the numbers [lo, hi) of a table.
type block struct {
	table  *table
	lo, hi int
}

func (b block) span() span { return span{b.table.key(b.lo), b.table.key(b.hi)} }

// span is the key and range end of a request.
type span struct{ key, end []byte }

func (s span) String() string { return fmt.Sprintf("[%q, %q)", s.key, s.end) }

var allKeys = span{[]byte{0}, []byte{0}}

// drawPlace prefers the key that was written last.
func (r *run) drawPlace() place {
	if r.chance(r.mix.Aim) {
		return r.focus
	}
	t := oneOf(r.rng, r.tables...)
	return place{t, between(r.rng, t.lo, t.hi)}
}

// drawBlock returns width numbers around a place, all handed out if the table has that many.
func (r *run) drawBlock(width int) block {
	p := r.drawPlace()
	lo := max(p.table.lo, min(p.n-r.rng.IntN(width), p.table.hi-width))
	return block{p.table, lo, lo + width}
}

// drawWidth returns a number of keys on either side of a threshold.
func (r *run) drawWidth() int {
	near := between(r.rng, -1, 1)
	return oneOf(r.rng, between(r.rng, 1, 20), between(r.rng, 20, 200), between(r.rng, 200, runKeys),
		runKeys+near, between(r.rng, runKeys, spanDeletionKeys), spanDeletionKeys+near)
}

// drawSpan returns a span of any size. It often repeats a recent one, to meet what that read
// cached before the writes since.
func (r *run) drawSpan() span {
	if n := len(r.spans); n > 0 && r.chance(35) {
		return r.spans[n-1-r.rng.IntN(min(n, oneOf(r.rng, 5, 20, 200)))]
	}
	s := r.drawNewSpan()
	r.spans = append(r.spans, s)
	return s
}

func (r *run) drawNewSpan() span {
	p := r.drawPlace()
	whole := p.table.span()
	switch r.rng.IntN(12) {
	case 0:
		return oneOf(r.rng, allKeys, span{p.key(), allKeys.end}, span{allKeys.key, p.key()})
	case 1, 2, 3:
		return whole
	case 4, 5:
		return span{p.table.key(p.n - r.drawWidth()), whole.end}
	case 6:
		return span{whole.key, p.table.key(p.n + r.drawWidth())}
	}
	return block{p.table, p.n - r.drawWidth(), p.n + r.drawWidth()}.span()
}

func (r *run) smallValue() []byte { return r.value(r.rng.IntN(40)) }

// largeValue crosses the thresholds of head rows and compression.
func (r *run) largeValue() []byte {
	near := between(r.rng, -1, 1)
	return r.value(oneOf(r.rng, 10, compressionBytes/2+near, compressionBytes+near, between(r.rng, 200, 4*compressionBytes)))
}

// value compresses well, barely or not at all.
func (r *run) value(size int) []byte {
	value := make([]byte, size)
	for i := range size * oneOf(r.rng, 5, 50, 78, 100) / 100 {
		value[i] = byte(r.rng.Uint32())
	}
	return value
}
