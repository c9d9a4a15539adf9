package mvcc

import (
	"bytes"
	"encoding/binary"
	"hash/fnv"
	"hash/maphash"
	"math"
	"sync"
	"sync/atomic"
)

// recent keeps the newest versions of keys that were written or read lately, so
// that the point read or write of such a key needs no engine iterator: opening
// one and seeking in the engine's memory costs more than all else of a read.
//
// The rules that make it answer as the engine would:
//
//  1. Apply puts each version in when it stages it: before any reader may know
//     its revision. So an entry is the newest version of its key that was
//     staged, and a reader at R, for whom all at or below R is visible, may use
//     it if and only if its revision is not above R. Otherwise it may link to one that is.
//  2. A reader at R puts in what it found, the newest version of a key, only if
//     nothing above R was dropped from the shard for lack of room: a version of
//     the key that the reader could not see is then still here, and wins.
//  3. What was in the engine when it was opened may be applied again. Such a
//     version may not be the newest, so it only marks the key as unknown.
//
// Whoever changes versions other than by Apply and compaction calls clear or clearSpan; views
// made before that put in nothing after it.
//
// Memory is a ring of chunks for each shard, in a region outside of Go's heap. The
// oldest chunk goes first; what is read often comes in again. A ring grows only while that
// pays (worthGrowing). Until it has its full size, a reused chunk keeps live entries.
type recent struct {
	seed   maphash.Seed
	fixed  bool   // the hash ignores seed
	mask   uint64 // of hashes; a test makes them collide with it
	shards [recentShards]recentShard
	// cleared counts the calls of clear.
	cleared atomic.Uint64
	// known is the largest revision in the engine when it was opened.
	known int64
}

const (
	recentShards = 32
	// maxChunkBytes bounds what goes at once for lack of room.
	maxChunkBytes = 64 << 10
	// maxRecentBytes bounds an entry: large values are copied from the engine's
	// blocks, whose look-up costs little beside the copy.
	maxRecentBytes = 8 << 10
	// recentHeadBytes is enough for all of a row but the value. The longest is that of an imported version,
	// whose version number and source revision take up to 8 bytes each (importmark.MaxNumber).
	recentHeadBytes = 1 + (binary.MaxVarintLen64 - 1) + 8 + binary.MaxVarintLen64 + 8
	// recentRowBytes of a row are copied without an allocation.
	recentRowBytes = 512
	// minLivePercent of a ring must be live for it to grow.
	minLivePercent = 60
	// A hit saves one iterator, whatever the entry's size. So a ring of entries above smallEntryBytes
	// grows only while one in entriesPerMiss comes in after a miss.
	smallEntryBytes = 512
	entriesPerMiss  = 8
	// minRingChunks keeps dropped behind the views in use, which could otherwise offer nothing.
	minRingChunks = 4
	// One in spansPerClear calls of clearSpan empties the cache. The others visit all entries, so each is visited at most that often.
	spansPerClear = 64
	// DefaultRecentBytes holds some 180,000 versions of 256 bytes.
	DefaultRecentBytes = 64 << 20
)

type recentShard struct {
	region *region
	mu     sync.Mutex
	index  recentIndex // the place of an entry is chunk * chunkBytes + offset
	// chunks are made as they are needed, up to maxChunks; chunks[at] is being
	// filled.
	chunks     [][]byte
	at         int
	maxChunks  int
	chunkBytes int
	// serials numbers the chunks in the order of their use, and serial is the last number.
	serials []uint32
	serial  uint32
	// liveBytes is the size of the entries in index.
	liveBytes int
	// added counts the latest entries, and missed those that a reader had to fetch from the engine.
	// Both decay with each chunk.
	added, missed int
	// dropped is the largest revision of an entry that another key displaced.
	dropped int64
	// highest is the largest revision that was ever put in.
	highest int64
}

// An entry is a header, the user key and the row of the version as in the
// engine. An empty row marks the key as unknown. partialBit in its length marks a row
// without its value.
//
//	hash 8 | revision 8 | sub 4 | key length 4 | row length 4 | link to the prior 8
const recentHeaderBytes = 36

const partialBit = 1 << 31

type recentEntry struct {
	rev      int64
	sub      uint32
	key, row []byte
	partial  bool
	prior    recentLink
}

func (e recentEntry) size() int { return recentHeaderBytes + len(e.key) + len(e.row) }

func (e recentEntry) answers(need detail) bool {
	return len(e.row) > 0 && (need != withValue || !e.partial)
}

// entry returns the version r of a key, which the cursor has just read.
func (c *cursor) entry(key []byte, r row) recentEntry {
	return recentEntry{key: key, rev: r.modRevision, sub: r.sub, row: c.row, partial: c.partial}
}

func newRecent(bytes int64) *recent {
	c := &recent{seed: maphash.MakeSeed(), mask: math.MaxUint64}
	// Places have 32 bits.
	perShard := min(int(bytes/recentShards), math.MaxUint32/2)
	region := newRegion(c, perShard*recentShards)
	for i := range c.shards {
		s := &c.shards[i]
		s.region = region
		s.chunkBytes = max(min(perShard/2, maxChunkBytes), recentHeaderBytes)
		s.maxChunks = max(2, perShard/s.chunkBytes)
		s.serials = make([]uint32, s.maxChunks)
	}
	return c
}

func (c *recent) shard(key []byte) (*recentShard, uint64) {
	h := c.hash(key) & c.mask
	return &c.shards[h%recentShards], h
}

func (c *recent) hash(key []byte) uint64 {
	if !c.fixed {
		return maphash.Bytes(c.seed, key)
	}
	h := fnv.New64a()
	_, _ = h.Write(key) // it never fails
	return h.Sum64()
}

// read returns the version of key at rev, without its prefix. It copies the value to the empty buffer if it is needed.
// ok is false if the version is not known. Its place is set if the key is here, even then.
func (c *recent) read(buffer, key []byte, rev int64, need detail) (r row, ok bool) {
	s, h := c.shard(key)
	s.mu.Lock()
	defer s.mu.Unlock()
	e, ok := s.findAt(h, key, rev)
	if !ok {
		return r, false
	}
	if r.modRevision, r.sub = e.rev, e.sub; !e.answers(need) {
		return r, false
	}
	var err error
	r.version, err = decodeVersionValue(e.row, e.rev)
	if need == withValue {
		buffer = append(buffer, r.value...)
	}
	r.value = buffer // the chunk may be reused
	return r, err == nil
}

// has reports whether a read of the newest version of key would be answered.
func (c *recent) has(key []byte, need detail) bool {
	s, h := c.shard(key)
	s.mu.Lock()
	defer s.mu.Unlock()
	e, ok := s.find(h, key)
	return ok && e.answers(need)
}

// supersede says that key has a tombstone, which may not be its newest version.
func (c *recent) supersede(key []byte, rev int64, sub uint32) {
	s, h := c.shard(key)
	s.mu.Lock()
	defer s.mu.Unlock()
	if e, ok := s.find(h, key); ok && e.rev < rev {
		s.put(h, recentEntry{key: key, rev: rev, sub: sub, row: tombstoneRow})
	}
}

// drop has views of before rev offer nothing any more: of what they see something
// may be dead at rev, whose tombstone is not here.
func (c *recent) drop(rev int64) {
	for i := range c.shards {
		s := &c.shards[i]
		s.mu.Lock()
		s.dropped = max(s.dropped, rev)
		s.mu.Unlock()
	}
}

// offer takes in the newest version of a key, or its absence, as a view at readRev
// found it. The view was made when clear had been called so often.
func (c *recent) offer(e recentEntry, readRev int64, cleared uint64) {
	s, h := c.shard(e.key)
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.dropped <= readRev && cleared == c.cleared.Load() && recentHeaderBytes+len(e.key)+min(len(e.row), recentHeadBytes) <= s.maxBytes() {
		if e.rev != 0 {
			s.missed++
		}
		s.put(h, e)
	}
}

// offerRead is offer for what a client has read. Of a large row it first takes only the head, so a value is copied
// in once it is read again.
func (c *recent) offerRead(e recentEntry, readRev int64, cleared uint64) {
	if len(e.row) >= LargeRowBytes && !c.has(e.key, withoutValue) {
		e.row, e.partial = e.row[:recentHeadBytes], true
	}
	c.offer(e, readRev, cleared)
}

// clear forgets everything.
func (c *recent) clear() {
	// First, and offers look under the lock: none of before comes after.
	c.cleared.Add(1)
	for i := range c.shards {
		s := &c.shards[i]
		s.mu.Lock()
		s.index = recentIndex{}
		s.dropped = max(s.dropped, s.highest) // it may be staged and not yet visible (rule 2)
		for j := range s.chunks {
			s.chunks[j] = s.chunks[j][:0]
		}
		s.at, s.liveBytes = 0, 0
		s.mu.Unlock()
	}
}

// clearSpan forgets the keys of [start, end), where a nil end is the end of the keyspace. The other
// ranges of the node usually keep their entries: see spansPerClear.
func (c *recent) clearSpan(start, end []byte) {
	if c.cleared.Add(1)%spansPerClear == 0 { // It is counted first, as in clear.
		c.clear()
		return
	}
	for i := range c.shards {
		c.shards[i].clearSpan(start, end)
	}
}

func (s *recentShard) clearSpan(start, end []byte) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.dropped = max(s.dropped, s.highest)
	for chunk := range s.chunks {
		s.eachInChunk(chunk, func(raw []byte, e recentEntry, live bool) {
			if live && bytes.Compare(e.key, start) >= 0 && (end == nil || bytes.Compare(e.key, end) < 0) {
				s.index.remove(binary.LittleEndian.Uint64(raw))
				s.liveBytes -= len(raw)
			}
		})
	}
}

// ReleaseMemory empties the cache of recent versions and returns its memory to the system.
func (s *Store) ReleaseMemory() { s.recent.release() }

// release drops every entry, as if for lack of room, and gives the chunks back.
func (c *recent) release() {
	for i := range c.shards {
		s := &c.shards[i]
		s.mu.Lock()
		defer s.mu.Unlock() // the shards share the region
		s.index, s.chunks = recentIndex{}, nil
		s.dropped = max(s.dropped, s.highest)
		s.at, s.liveBytes = 0, 0
	}
	c.shards[0].region.reset()
}

// maxBytes is the size of the largest entry.
func (s *recentShard) maxBytes() int { return min(s.chunkBytes, maxRecentBytes) }

func (s *recentShard) entry(place uint32) recentEntry {
	b := s.chunks[place/uint32(s.chunkBytes)][place%uint32(s.chunkBytes):]
	keyLen, rowLen := binary.LittleEndian.Uint32(b[20:]), binary.LittleEndian.Uint32(b[24:])
	body := b[recentHeaderBytes:]
	return recentEntry{
		rev: int64(binary.LittleEndian.Uint64(b[8:])), sub: binary.LittleEndian.Uint32(b[16:]),
		key: body[:keyLen], row: body[keyLen:][:rowLen&^partialBit], partial: rowLen&partialBit != 0,
		prior: recentLink{binary.LittleEndian.Uint32(b[28:]), binary.LittleEndian.Uint32(b[32:])},
	}
}

func (s *recentShard) find(h uint64, key []byte) (recentEntry, bool) {
	place, ok := s.index.get(h)
	if !ok {
		return recentEntry{}, false
	}
	e := s.entry(place)
	return e, string(e.key) == string(key)
}

// put adds an entry, unless the shard has a newer one of its key. It keeps only the head of a large row.
func (s *recentShard) put(h uint64, e recentEntry) {
	s.highest = max(s.highest, e.rev)
	if len(e.row) > recentHeadBytes && e.size() > s.maxBytes() {
		e.row, e.partial = e.row[:recentHeadBytes], true
	}
	if place, ok := s.index.get(h); ok {
		old := s.entry(place)
		switch order := (Place{old.rev, old.sub}).compare(Place{e.rev, e.sub}); {
		case string(old.key) != string(e.key): // the same hash: the last one is found
			s.dropped = max(s.dropped, old.rev)
		case order > 0, order == 0 && e.partial && len(old.row) > 0:
			return
		}
	}
	if e.size() > s.maxBytes() {
		e.row = nil
	}
	n := e.size()
	if n > s.maxBytes() {
		// A huge key is never here: as if it had been displaced at once.
		s.dropped = max(s.dropped, e.rev)
		return
	}
	chunk := s.room(n)
	if place, ok := s.index.get(h); ok {
		s.liveBytes -= s.entry(place).size()
	}
	s.liveBytes += n
	s.added++
	s.index.set(h, uint32(s.at*s.chunkBytes+len(*chunk)))
	b := binary.LittleEndian.AppendUint64(*chunk, h)
	b = binary.LittleEndian.AppendUint64(b, uint64(e.rev))
	b = binary.LittleEndian.AppendUint32(b, e.sub)
	b = binary.LittleEndian.AppendUint32(b, uint32(len(e.key)))
	rowLen := uint32(len(e.row))
	if e.partial {
		rowLen |= partialBit
	}
	b = binary.LittleEndian.AppendUint32(b, rowLen)
	b = binary.LittleEndian.AppendUint32(b, e.prior.place)
	b = binary.LittleEndian.AppendUint32(b, e.prior.serial)
	*chunk = append(append(b, e.key...), e.row...)
}

// room returns the chunk that has room for n bytes at its end; it may drop the
// oldest chunk.
func (s *recentShard) room(n int) *[]byte {
	if s.at < len(s.chunks) && len(s.chunks[s.at])+n <= s.chunkBytes {
		return &s.chunks[s.at]
	}
	if len(s.chunks) > 0 {
		s.at = (s.at + 1) % s.maxChunks
	}
	if s.at == len(s.chunks) && s.at >= minRingChunks && !s.worthGrowing() {
		s.at = 0
	}
	s.added -= s.added / 4
	s.missed -= (s.missed + 3) / 4
	s.serial++
	s.serials[s.at] = s.serial
	if s.at == len(s.chunks) {
		s.chunks = append(s.chunks, s.region.take(s.chunkBytes))
		return &s.chunks[s.at]
	}
	keep := 0
	if len(s.chunks) < s.maxChunks {
		keep = min(s.chunkBytes/2, s.chunkBytes-n)
	}
	s.reuse(keep)
	return &s.chunks[s.at]
}

// worthGrowing reports whether a full ring should get another chunk. Neither overwrites of a few keys
// nor large values that nobody reads again fill the whole region.
func (s *recentShard) worthGrowing() bool {
	if s.liveBytes < len(s.chunks)*s.chunkBytes/100*minLivePercent {
		return false
	}
	return s.liveBytes <= s.index.used*smallEntryBytes || s.missed*entriesPerMiss >= s.added
}

// reuse empties the current chunk, except for its newest live entries of up to keep bytes.
func (s *recentShard) reuse(keep int) {
	excess := -keep
	if keep > 0 {
		s.eachInChunk(s.at, func(raw []byte, _ recentEntry, live bool) {
			if live {
				excess += len(raw)
			}
		})
	}
	kept := s.chunks[s.at][:0]
	s.eachInChunk(s.at, func(raw []byte, e recentEntry, live bool) {
		h := binary.LittleEndian.Uint64(raw)
		if live && keep > 0 && excess <= 0 {
			s.index.set(h, uint32(s.at*s.chunkBytes+len(kept)))
			kept = append(kept, raw...)
			return
		}
		if live {
			s.index.remove(h)
			s.liveBytes -= len(raw)
			excess -= len(raw)
		}
		s.dropped = max(s.dropped, e.rev)
	})
	s.chunks[s.at] = kept
}

// eachInChunk visits the entries of a chunk, oldest first. A live one is in the index.
func (s *recentShard) eachInChunk(chunk int, visit func(raw []byte, e recentEntry, live bool)) {
	for b, off := s.chunks[chunk], 0; off < len(b); {
		place := uint32(chunk*s.chunkBytes + off)
		e := s.entry(place)
		indexed, ok := s.index.get(binary.LittleEndian.Uint64(b[off:]))
		visit(b[off:off+e.size()], e, ok && indexed == place)
		off += e.size()
	}
}
