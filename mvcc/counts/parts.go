package counts

import (
	"bytes"
	"cmp"
	"slices"
	"sync/atomic"
)

const (
	// MaxListBytes bounds the keys of one call of Remember.
	MaxListBytes = 256 << 10
	// maxListedBytes bounds the key lists of an index: about 100,000 keys of Kubernetes.
	maxListedBytes = 8 << 20
	// maxRunLists bounds the key lists of a run. Each page of a paginated list leaves one.
	maxRunLists = 16
	// listRoomBytes is how many bytes of keys may be created or deleted before a list is dropped.
	listRoomBytes = 4 << 10
	// keyOverheadBytes is the size of a slice header.
	keyOverheadBytes = 24
)

// keyList caches the keys of a span within a run. At asOf and every later revision, it includes
// all live keys of the span. It may be dropped at any time.
type keyList struct {
	span
	keys   [][]byte // ascending; readers share it, so it is replaced and never changed
	sparse bool
	asOf   int64
	room   int
	size   int64         // bytes, including the initial room
	total  *atomic.Int64 // Index.listedBytes, which includes size until the list is dropped
}

// keyLists are those of a run. They do not overlap.
type keyLists []*keyList

// apply records that a key was created or deleted. A deleted key stays for older revisions.
func (ls *keyLists) apply(key []byte, delta int) {
	at := slices.IndexFunc(*ls, func(l *keyList) bool { return l.holds(key) })
	if at < 0 {
		return
	}
	l := (*ls)[at]
	if l.room -= len(key) + keyOverheadBytes; l.room < 0 {
		ls.drop(at, at+1)
		return
	}
	if i, found := slices.BinarySearchFunc(l.keys, key, bytes.Compare); !found && delta > 0 {
		l.keys = slices.Concat(l.keys[:i], [][]byte{slices.Clone(key)}, l.keys[i:])
	}
}

// drop removes the lists [from, to) and frees their share of the cache.
func (ls *keyLists) drop(from, to int) {
	for _, l := range (*ls)[from:to] {
		l.total.Add(-l.size)
	}
	*ls = slices.Delete(*ls, from, to)
}

func (ls *keyLists) dropAll() {
	ls.drop(0, len(*ls))
	*ls = nil
}

// Reading identifies the state that a scan reads.
type Reading struct {
	// Revision is as for Count.
	Revision int64
	// Resets is the result of Index.Resets from before the scan's view of the keys was fixed.
	Resets int64
	// Thresholds are the current GC thresholds, which rise before a span's history is folded.
	Thresholds interface {
		Hides(revision int64, start, end []byte) bool
	}
	// Confirmed skips only runs whose emptiness does not rest on their count alone.
	Confirmed bool
}

// Part is a span [Start, End) of keys. A nil End is the end of the keyspace.
type Part struct {
	Start, End []byte
	// Listed says that Keys, which ascend, include all live keys of the part.
	Listed bool
	Keys   [][]byte
	// Sparse says that Keys lie among many more dead keys.
	Sparse bool
}

// Resets returns how often counts were replaced by Reset.
func (x *Index) Resets() int64 { return x.resets.Load() }

// RunKeys returns the number of keys above which a run is split.
func (x *Index) RunKeys() int64 { return x.runKeys }

// describesLocked reports whether the runs describe s as the reader sees it.
func (x *Index) describesLocked(s span, at Reading) bool {
	return !at.Thresholds.Hides(at.Revision, s.start, s.end) && x.followsLocked(s, at.Revision, at.Resets)
}

// followsLocked reports whether the runs of s are valid at rev, and were not reset since Resets had a value.
func (x *Index) followsLocked(s span, rev, resets int64) bool {
	return rev >= x.mu.forgotten && resets == x.resets.Load() && !slices.ContainsFunc(x.mu.invalid.open, s.overlaps)
}

// NextPart returns the first part of [start, end), which is not empty, that may have live keys: no
// key between start and the part is live. ok is false if no key is live at all. The part lies in
// one run, unless the index cannot describe the span. Then it is the whole span.
func (x *Index) NextPart(start, end []byte, at Reading) (part Part, ok bool) {
	reader := chunkReader{x: x}
	defer reader.close()
	for {
		part, lacking, ok := x.nextCandidate(start, end, at)
		if lacking == nil {
			return part, ok
		}
		if n, known := reader.countAt(lacking, at.Revision); n > 0 || !known {
			return part, true
		}
		if !endBefore(part.End, end) {
			return Part{}, false
		}
		start = part.End
	}
}

// nextCandidate is NextPart by the history in memory. lacking is set if that does not say whether the
// part has live keys.
func (x *Index) nextCandidate(start, end []byte, at Reading) (part Part, lacking *recall, ok bool) {
	s := span{start, end}
	x.mu.RLock()
	defer x.mu.RUnlock()
	if !x.describesLocked(s, at) {
		return Part{Start: start, End: end}, nil, true
	}
	d := &x.mu.dir
	for pi := d.page(start); pi < len(d.pages); pi++ {
		p := d.pages[pi]
		if end != nil && bytes.Compare(p.runs[0].start, end) >= 0 {
			break
		}
		p.mu.Lock()
		if at.Confirmed || p.distrusted || p.count > 0 || p.asOf > at.Revision {
			for i := p.find(start); i < len(p.runs) && !ok; i++ {
				r := p.runs[i]
				if end != nil && bytes.Compare(r.start, end) >= 0 {
					break
				}
				switch {
				case at.Confirmed || r.distrusted():
					ok = !r.vacantAt(at.Revision)
				case r.lacks(at.Revision):
					ok = true
					lacking = r.recall()
				default:
					ok = r.countAt(at.Revision) > 0
				}
				if ok {
					part = r.lists.first(s.within(r.start, d.runEnd(location{pi, i})), at.Revision)
				}
			}
		}
		p.mu.Unlock()
		if ok {
			break
		}
	}
	if !x.describesLocked(s, at) { // a page may have been folded meanwhile
		return Part{Start: start, End: end}, nil, true
	}
	return part, lacking, ok
}

// first returns the beginning of s, up to where it changes between listed and not listed.
func (ls keyLists) first(s span, rev int64) Part {
	for _, l := range ls {
		if l.asOf > rev || !l.overlaps(s) {
			continue
		}
		if !l.holds(s.start) {
			s.end = l.start
			continue
		}
		s = s.within(l.start, l.end)
		from, _ := slices.BinarySearchFunc(l.keys, s.start, bytes.Compare)
		to := len(l.keys)
		if s.end != nil {
			to, _ = slices.BinarySearchFunc(l.keys, s.end, bytes.Compare)
		}
		return Part{Start: s.start, End: s.end, Listed: true, Keys: l.keys[from:to], Sparse: l.sparse}
	}
	return Part{Start: s.start, End: s.end}
}

// ListsFull reports whether the cache may lack room for another list. A scan asks before it collects
// keys for Remember.
func (x *Index) ListsFull() bool { return x.listedBytes.Load() > maxListedBytes-MaxListBytes }

// Remember offers the live keys of a part for later calls of NextPart. The scan that found them saw
// every change up to its revision. The index keeps Keys, so the caller never changes them.
//
// A full cache refuses the list. With eviction, a repeated scan that is larger than the cache would
// replace every list before it is used.
func (x *Index) Remember(part Part, at Reading) {
	start, end := part.Start, part.End
	l := &keyList{span: span{slices.Clone(start), slices.Clone(end)}, keys: part.Keys, sparse: part.Sparse, room: cmp.Or(x.opts.ListRoomBytes, listRoomBytes)}
	size := len(start) + len(end) + l.room
	for _, key := range l.keys {
		size += len(key) + keyOverheadBytes
	}
	if !x.mu.TryLock() { // waiting for a long count would hold up Apply
		return
	}
	defer x.mu.Unlock()
	l.size, l.total = int64(size), &x.listedBytes
	if l.total.Load()+l.size > maxListedBytes || !x.describesLocked(l.span, at) {
		return
	}
	_, r := x.mu.dir.run(start)
	_, runEnd, _ := x.mu.dir.locate(r)
	if r.distrusted() || r.asOf > at.Revision || endBefore(runEnd, end) ||
		slices.ContainsFunc(r.lists, func(o *keyList) bool { return o.overlaps(l.span) }) {
		return
	}
	if len(r.lists) == maxRunLists {
		r.lists.drop(0, 1)
	}
	l.asOf = r.asOf
	r.lists = append(r.lists, l)
	l.total.Add(l.size)
}
