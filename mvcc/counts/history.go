package counts

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"slices"
	"sort"
)

// blockEntries is the number of entries after which a history notes where it
// is: a count decodes at most this many entries.
const blockEntries = 32

// history is what happened to the live-key count of one run: a list of
// (revision, change of the count), in growing revisions, one entry per
// revision, no entry that changes nothing (but for the newest). The newest
// entry is kept decoded, because more changes of its revision may come; the
// others are packed:
//
//	uvarint(revision difference << 2 | code)     code 0: +1   code 1: -1
//	code 2: followed by varint(change)
//
// so that a key that is created costs one or two bytes.
type history struct {
	packed []byte
	// marks[i] describes the state before entry (i+1)*blockEntries of packed.
	marks []mark
	// entries is the number of entries in packed; packedRev the revision of the
	// last of them, origin the number that the first difference is taken from.
	entries   int
	packedRev int64
	origin    int64
	// sum is the sum of all changes, the newest entry included.
	sum int64
	// tailRev and tailDelta are the newest entry; none if tailRev is 0.
	tailRev   int64
	tailDelta int64
}

// entry is the change of a count at a revision.
type entry struct{ rev, delta int64 }

type mark struct {
	offset int   // into packed
	rev    int64 // revision of the entry before
	sum    int64 // sum of the changes before
}

// add records a change at rev, which is not below the newest revision.
func (h *history) add(rev, delta int64) {
	if rev < h.tailRev {
		panic(fmt.Sprintf("counts: revision %d after %d in one history", rev, h.tailRev))
	}
	if rev > h.tailRev {
		h.packTail()
		h.tailRev, h.tailDelta = rev, 0
	}
	h.tailDelta += delta
	h.sum += delta
}

// packTail packs the newest entry, so that another can take its place.
func (h *history) packTail() {
	if h.tailRev == 0 || h.tailDelta == 0 {
		return
	}
	if h.entries == 0 {
		h.origin, h.packedRev = h.tailRev, h.tailRev
	} else if h.entries%blockEntries == 0 {
		h.marks = append(h.marks, mark{offset: len(h.packed), rev: h.packedRev, sum: h.sum - h.tailDelta})
	}
	h.packed = pack(h.packed, h.tailRev-h.packedRev, h.tailDelta)
	h.packedRev = h.tailRev
	h.entries++
	h.tailRev, h.tailDelta = 0, 0
}

// after returns the sum of the changes after rev.
func (h *history) after(rev int64) int64 {
	if h.tailRev == 0 || rev >= h.tailRev {
		return 0
	}
	if rev >= h.packedRev {
		return h.tailDelta
	}
	m := h.markAt(rev)
	offset, at, upTo := m.offset, m.rev, m.sum
	for offset < len(h.packed) {
		d, n, ok := unpack(h.packed[offset:], &at)
		if !ok {
			panic("counts: unreadable history in memory")
		}
		if at > rev {
			break
		}
		upTo += d
		offset += n
	}
	return h.sum - upTo
}

// markAt returns the last mark that precedes all entries after rev.
func (h *history) markAt(rev int64) mark {
	i := sort.Search(len(h.marks), func(i int) bool { return h.marks[i].rev > rev })
	if i == 0 {
		return mark{rev: h.origin}
	}
	return h.marks[i-1]
}

// eachAfter visits the entries after rev that change the count, in growing revisions.
func (h *history) eachAfter(rev int64, fn func(rev, delta int64)) {
	m := h.markAt(rev)
	for p := h.packed[m.offset:]; len(p) > 0; {
		delta, n, ok := unpack(p, &m.rev)
		if !ok {
			panic("counts: unreadable history in memory")
		}
		if m.rev > rev {
			fn(m.rev, delta)
		}
		p = p[n:]
	}
	if h.tailRev > rev && h.tailDelta != 0 {
		fn(h.tailRev, h.tailDelta)
	}
}

// appendAfter appends what eachAfter visits.
func (h *history) appendAfter(dst []entry, rev int64) []entry {
	h.eachAfter(rev, func(rev, delta int64) { dst = append(dst, entry{rev, delta}) })
	return dst
}

// pack appends an entry whose revision is distance above that of the previous one.
func pack(dst []byte, distance, delta int64) []byte {
	shifted := uint64(distance) << 2
	switch delta {
	case 1:
		return binary.AppendUvarint(dst, shifted)
	case -1:
		return binary.AppendUvarint(dst, shifted|1)
	}
	return binary.AppendVarint(binary.AppendUvarint(dst, shifted|2), delta)
}

// packEntries appends ascending entries above the revision after.
func packEntries(dst []byte, after int64, entries []entry) []byte {
	for _, e := range entries {
		dst = pack(dst, e.rev-after, e.delta)
		after = e.rev
	}
	return dst
}

// unpackEntries visits what packEntries wrote. It fails on other bytes, and on a revision above last.
func unpackEntries(p []byte, after, last int64, fn func(rev, delta int64)) bool {
	for len(p) > 0 {
		previous := after
		delta, n, ok := unpack(p, &after)
		if !ok || after == previous || after > last {
			return false
		}
		fn(after, delta)
		p = p[n:]
	}
	return true
}

// unpack reads one packed entry, moves at to its revision and returns its
// change and length. It fails on bytes that no history writes.
func unpack(p []byte, at *int64) (delta int64, n int, ok bool) {
	u, n := binary.Uvarint(p)
	if n <= 0 || u>>2 > uint64(1<<62) {
		return 0, 0, false
	}
	next := *at + int64(u>>2)
	if next < *at {
		return 0, 0, false
	}
	*at = next
	switch u & 3 {
	case 0:
		return 1, n, true
	case 1:
		return -1, n, true
	case 2:
		d, m := binary.Varint(p[n:])
		if m <= 0 || d == 0 {
			return 0, 0, false
		}
		return d, n + m, true
	}
	return 0, 0, false
}

// oldest returns the revision of the oldest entry, 0 if there is none.
func (h *history) oldest() int64 {
	if h.entries > 0 {
		return h.origin
	}
	return h.tailRev
}

// folded returns the history without its entries at or below rev, and the sum
// of the positive changes that remain. h is not changed.
func (h *history) folded(rev int64) (history, int64) {
	var out history
	var created int64
	h.eachAfter(rev, func(r, d int64) {
		out.add(r, d)
		created += max(d, 0)
	})
	// The sum of the history is no longer the count of its run, which is why
	// a run keeps its count apart.
	out.packed = slices.Clip(out.packed)
	return out, created
}

// historyOf returns the history of entries in any order, which it sorts.
func historyOf(entries []entry) (h history) {
	slices.SortFunc(entries, func(a, b entry) int { return cmp.Compare(a.rev, b.rev) })
	for _, e := range entries {
		h.add(e.rev, e.delta)
	}
	return h
}

// merged returns the history of two runs taken together.
func merged(a, b *history) history { return historyOf(b.appendAfter(a.appendAfter(nil, 0), 0)) }

// equalAfter says whether two histories say the same of the revisions after rev.
func (h *history) equalAfter(o *history, rev int64) bool {
	return slices.Equal(h.appendAfter(nil, rev), o.appendAfter(nil, rev))
}
