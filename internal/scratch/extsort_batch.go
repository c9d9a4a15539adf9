package scratch

import (
	"bytes"
	"encoding/binary"
	"math/bits"
	"slices"
)

const (
	// entryBytes is the memory of an entry and of its place in the radix sort's buffer.
	entryBytes = 32
	// keyHeaderBytes precede each key in a batch.
	keyHeaderBytes = headerBytes + 8
	// digitWindow is how many bytes of the keys are searched for digits at a time.
	digitWindow = 32
	// minRadixEntries is the smallest group that is worth a radix pass.
	minRadixEntries = 24
)

// batch holds records in memory. Values fill its arena from the start and keys from the end, so a sort reads no values
// into the processor's cache.
type batch struct {
	arena []byte
	// keyBytes and valueBytes are what is used at each end. A key follows a record's header and its value's offset.
	keyBytes, valueBytes int
	entries, buffer      []entry
}

type entry struct {
	// digits is an abbreviated key: where those of two entries differ, they order the keys.
	digits uint64
	// offset is that of its header, counted from the end of the arena.
	offset int
}

func (b *batch) bytes() int  { return b.keyBytes + b.valueBytes }
func (b *batch) memory() int { return b.bytes() + len(b.entries)*entryBytes }

func (b *batch) header(e entry) record { return b.arena[len(b.arena)-e.offset:] }

func (b *batch) key(e entry) []byte {
	header := b.header(e)
	return header[keyHeaderBytes:][:header.keyBytes()]
}

func (b *batch) value(e entry) []byte {
	header := b.header(e)
	return b.arena[binary.LittleEndian.Uint64(header[headerBytes:]):][:header.valueBytes()]
}

// add appends a record. limit is the size that the batch may reach.
func (b *batch) add(key, value []byte, limit int) {
	if size := b.bytes() + keyHeaderBytes + len(key) + len(value); size > len(b.arena) {
		b.grow(size, limit)
	}
	b.keyBytes += keyHeaderBytes + len(key)
	e := entry{offset: b.keyBytes}
	b.entries = append(b.entries, e)
	header := b.header(e)
	appendHeader(header[:0], key, value)
	binary.LittleEndian.PutUint64(header[headerBytes:], uint64(b.valueBytes))
	copy(header[keyHeaderBytes:], key)
	b.valueBytes += copy(b.arena[b.valueBytes:], value)
}

// grow makes the arena at least size bytes long. A large one takes its limit in one step, which leaves less garbage.
func (b *batch) grow(size, limit int) {
	if size > limit/16 {
		size = max(size, limit)
	} else {
		size *= 2
	}
	arena := make([]byte, size)
	copy(arena, b.arena[:b.valueBytes])
	copy(arena[size-b.keyBytes:], b.arena[len(b.arena)-b.keyBytes:])
	b.arena = arena
}

// reset empties the batch, and keeps its memory.
func (b *batch) reset() {
	b.keyBytes, b.valueBytes = 0, 0
	b.entries = b.entries[:0]
}

// each visits the records in key order.
func (b *batch) each(visit func(key, value []byte) error) error {
	b.buffer = slices.Grow(b.buffer[:0], len(b.entries))
	b.sort(b.entries, 0)
	for _, e := range b.entries {
		if err := visit(b.key(e), b.value(e)); err != nil {
			return err
		}
	}
	return nil
}

func (b *batch) compare(x, y entry) int { return bytes.Compare(b.key(x), b.key(y)) }

// sort is an MSD radix sort on abbreviated keys. Padded with zeros, all keys agree in their first depth bytes.
// Its passes are stable, so it finds a group in order if that was added in order.
func (b *batch) sort(entries []entry, depth int) {
	if slices.IsSortedFunc(entries, b.compare) {
		return
	}
	for ; len(entries) >= minRadixEntries; depth += digitWindow {
		positions, longest := b.differences(entries, depth)
		if len(positions) > 0 {
			b.abbreviate(entries, positions)
			b.sortDigits(entries, positions[len(positions)-1]+1)
			return
		}
		if longest <= depth+digitWindow {
			break
		}
	}
	slices.SortFunc(entries, b.compare)
}

// differences returns the first eight positions in the window from depth at which any two keys differ, and the length of
// the longest key.
func (b *batch) differences(entries []entry, depth int) (positions []int, longest int) {
	var first, differs [digitWindow / 8]uint64
	for i := range first {
		first[i] = wordAt(b.key(entries[0]), depth+8*i)
	}
	for _, e := range entries {
		key := b.key(e)
		longest = max(longest, len(key))
		for i := range differs {
			differs[i] |= wordAt(key, depth+8*i) ^ first[i]
		}
	}
	positions = make([]int, 0, 8)
	for i := 0; i < digitWindow && len(positions) < 8; i++ {
		if byte(differs[i/8]>>(i%8*8)) != 0 {
			positions = append(positions, depth+i)
		}
	}
	return positions, longest
}

// wordAt returns eight bytes of a key that is padded with zeros, the first in the lowest bits.
func wordAt(key []byte, at int) (word uint64) {
	if at+8 <= len(key) {
		return binary.LittleEndian.Uint64(key[at:])
	}
	for i := len(key) - 1; i >= at; i-- {
		word = word<<8 | uint64(key[i])
	}
	return word
}

// abbreviate takes the digits from up to eight positions of the keys.
func (b *batch) abbreviate(entries []entry, positions []int) {
	for i, e := range entries {
		key := b.key(e)
		var digits uint64
		for _, at := range positions {
			digits <<= 8
			if at < len(key) {
				digits |= uint64(key[at])
			}
		}
		entries[i].digits = digits
	}
}

// sortDigits sorts entries whose digits stand for their keys up to depth.
func (b *batch) sortDigits(entries []entry, depth int) {
	var differs uint64
	ascending := true
	for i, e := range entries[1:] {
		differs |= e.digits ^ entries[i].digits
		ascending = ascending && e.digits >= entries[i].digits
	}
	switch {
	case ascending:
	case len(entries) < minRadixEntries:
		insertionSort(entries)
	default:
		b.distribute(entries, max(bits.Len64(differs)-8, 0), depth)
		return
	}
	for start, end := 0, 1; start < len(entries); start, end = end, end+1 {
		for end < len(entries) && entries[end].digits == entries[start].digits {
			end++
		}
		if end-start > 1 {
			b.sort(entries[start:end], depth)
		}
	}
}

// insertionSort orders a few entries by their digits.
func insertionSort(entries []entry) {
	for i, e := range entries {
		for ; i > 0 && entries[i-1].digits > e.digits; i-- {
			entries[i] = entries[i-1]
		}
		entries[i] = e
	}
}

// distribute is sortDigits for digits that agree above the eight bits from shift on.
func (b *batch) distribute(entries []entry, shift, depth int) {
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
			b.sortDigits(entries[start:end], depth)
		}
		start = end
	}
}
