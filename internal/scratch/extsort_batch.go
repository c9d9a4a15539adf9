package scratch

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"slices"

	"github.com/cockroachdb/crlib/crbytes"
)

const (
	// entryBytes is the memory of an entry and of its place in the radix sort's buffer.
	entryBytes = 32
	// digitWindow is how many bytes after the common prefix may become digits.
	digitWindow = 32
	// minRadixEntries is the smallest group that is worth a radix pass.
	minRadixEntries = 24
)

// batch holds records in memory.
type batch struct {
	arena           []byte
	entries, buffer []entry
}

type entry struct {
	// digits is an abbreviated key: where those of two entries differ, they order the keys.
	digits uint64
	offset int
}

func (b *batch) memory() int { return len(b.arena) + len(b.entries)*entryBytes }

func (b *batch) key(e entry) []byte { return record(b.arena[e.offset:]).key() }

// add appends a record. limit is the size that the batch may reach.
func (b *batch) add(key, value []byte, limit int) {
	size := len(b.arena) + headerBytes + len(key) + len(value)
	if size > cap(b.arena) && size > limit/16 {
		// One step leaves less garbage. Unlike append, make can be preempted while it clears memory.
		b.arena = append(make([]byte, 0, max(size, limit)), b.arena...)
	}
	b.entries = append(b.entries, entry{offset: len(b.arena)})
	b.arena = appendRecord(b.arena, key, value)
}

// each visits the records in key order.
func (b *batch) each(visit func(record) error) error {
	b.buffer = slices.Grow(b.buffer[:0], len(b.entries))
	b.sort(b.entries)
	for _, e := range b.entries {
		r := record(b.arena[e.offset:])
		if err := visit(r[:headerBytes+r.keyBytes()+r.valueBytes()]); err != nil {
			return err
		}
	}
	return nil
}

// sort is an MSD radix sort on abbreviated keys.
func (b *batch) sort(entries []entry) {
	if len(entries) >= minRadixEntries && b.abbreviate(entries) {
		b.sortDigits(entries, 64)
		return
	}
	slices.SortFunc(entries, func(x, y entry) int { return bytes.Compare(b.key(x), b.key(y)) })
}

// abbreviate takes the digits from the first eight positions at which any two keys differ, with short
// keys padded by zeros. It reports whether it found such a position.
func (b *batch) abbreviate(entries []entry) bool {
	first := b.key(entries[0])
	common := first
	for _, e := range entries {
		for key := b.key(e); !bytes.HasPrefix(key, common); {
			common = common[:crbytes.CommonPrefix(key, common)]
		}
	}
	var base [digitWindow]byte
	var differs [digitWindow / 8]uint64
	copy(base[:], first[len(common):])
	for _, e := range entries {
		var window [digitWindow]byte
		copy(window[:], b.key(e)[len(common):])
		for i := range differs {
			differs[i] |= binary.LittleEndian.Uint64(window[8*i:]) ^ binary.LittleEndian.Uint64(base[8*i:])
		}
	}
	positions := make([]int, 0, 8)
	for i := 0; i < digitWindow && len(positions) < 8; i++ {
		if byte(differs[i/8]>>(i%8*8)) != 0 {
			positions = append(positions, len(common)+i)
		}
	}
	for i, e := range entries {
		key := b.key(e)
		var digits uint64
		for _, at := range positions {
			digits <<= 8
			if at < len(key) {
				digits |= uint64(key[at])
			}
		}
		entries[i].digits = digits << (64 - 8*len(positions))
	}
	return len(positions) > 0
}

// sortDigits sorts entries whose digits differ only in their lowest bits.
func (b *batch) sortDigits(entries []entry, bits uint) {
	switch {
	case len(entries) < minRadixEntries:
		slices.SortFunc(entries, func(x, y entry) int {
			if x.digits != y.digits {
				return cmp.Compare(x.digits, y.digits)
			}
			return bytes.Compare(b.key(x), b.key(y))
		})
		return
	case bits == 0:
		b.sort(entries)
		return
	}
	shift := bits - 8
	var next [256]int
	for _, e := range entries {
		next[byte(e.digits>>shift)]++
	}
	sum := 0
	for digit, count := range &next {
		next[digit] = sum
		sum += count
	}
	for _, e := range append(b.buffer[:0], entries...) {
		digit := byte(e.digits >> shift)
		entries[next[digit]] = e
		next[digit]++
	}
	start := 0
	for _, end := range &next {
		if end-start > 1 {
			b.sortDigits(entries[start:end], shift)
		}
		start = end
	}
}
