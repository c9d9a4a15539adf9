package mvcc

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"

	"google.golang.org/protobuf/encoding/protowire"
)

// HashKV as etcd 3.7 computes it (etcd/MA4): CRC-32C over a name and
// then, in the order of (revision, sub), over the row of each version as etcd
// stores it. Our versions lie in key order in many ranges on many nodes, so each
// version is summed up alone and the sums are put together in order: the sum of
// a concatenation follows from the sums and the lengths of its parts (Hasher).
//
// Which versions count, for a hash at rev of a keyspace compacted at compactRev:
//
//	revision > compactRev    all, tombstones included, up to rev
//	revision <= compactRev   those that are live at rev
//
// With one exception, in etcd too: if no key at all is live at rev, the second
// line does not hold, and what the compaction has left counts: the versions live
// at compactRev. Whether a compaction has removed its garbage yet makes no
// difference.

// HashEntry is one version in the hash of a keyspace.
type HashEntry struct {
	Revision int64
	Sub      uint32
	// CRC is the CRC-32C of the version's row in etcd, Len its length in bytes.
	CRC uint32
	Len uint32
	// Live: the key is live at the revision of the hash, with this version.
	Live bool
	// OnlyIfEmpty: the version counts only if no key of the keyspace is live.
	OnlyIfEmpty bool
}

const (
	// hashName is what etcd's sum begins with: the name of its bucket.
	hashName = "key"

	hashTombstoneMark = 't'
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// HashVersions gives h the versions of the keys of [start, end), end nil for the
// end of the keyspace, that may count in the hash at rev of a keyspace compacted
// at compactRev, 0 or less if it never was. Everything up to rev is applied. The
// order is none. ErrPending while a deletion of these keys at or below rev is not written
// out;
// ErrCompacted if a revision above compactRev is forgotten, or rev is; and the error
// of h.Pause.
func (s *Store) HashVersions(start, end []byte, rev, compactRev int64, h *Hasher) error {
	return s.hashVersions(start, end, rev, compactRev, h)
}

func (s *Store) hashVersions(start, end []byte, rev, compactRev int64, h hashSink) error {
	if emptyInterval(start, end) {
		return nil
	}
	lower, upper := VersionSpan(start, end)
	c, err := s.reader.openCursor(lower, upper, false)
	if err != nil {
		return err
	}
	if c.pending.from(start, end, 0) <= rev {
		err = ErrPending
	} else if s.reader.gaps.hides(max(compactRev, 0), lower, upper) || rev < compactRev {
		err = ErrCompacted
	} else {
		err = c.hashVersions(rev, compactRev, h)
	}
	return errors.Join(err, s.reader.release(c))
}

// HashWindow says which versions a walk of a Hasher wants, for who makes a part of the
// walk elsewhere.
type HashWindow struct {
	// LiveKnown: it is known whether any key lives.
	LiveKnown bool
	// After and UpTo bound the places.
	After, UpTo Place
}

// HashEntries returns entries as HashVersions would give them to the Hasher whose window
// it is, of whole keys from start on: at least those of one key, and of no further one
// once there are limit. next is the key from which the rest is to be asked for, nil if
// there is none. pause may be nil.
func (s *Store) HashEntries(start, end []byte, rev, compactRev int64, window HashWindow, limit int, pause func() error) (entries []HashEntry, next []byte, err error) {
	w := &hashPart{h: NewHasher(0), limit: limit}
	w.h.Pause = pause
	w.h.after, w.h.upTo = hashPlace{window.After.Revision, window.After.Sub}, hashPlace{window.UpTo.Revision, window.UpTo.Sub}
	w.h.live = window.LiveKnown
	err = s.hashVersions(start, end, rev, compactRev, w)
	if errors.Is(err, errHashPartFull) {
		err = nil
	}
	return w.entries, w.next, err
}

// hashSink takes the versions of a walk.
type hashSink interface {
	// step is called for each version, and nextKey when a key begins.
	step() error
	nextKey(key []byte) error
	wants(revision int64, sub uint32) bool
	Add(e HashEntry)
}

var errHashPartFull = errors.New("mvcc: enough versions for now")

// hashPart is a part of a walk, of whole keys.
type hashPart struct {
	h       *Hasher // for what it wants
	limit   int
	entries []HashEntry
	next    []byte
}

func (p *hashPart) step() error                      { return p.h.step() }
func (p *hashPart) wants(rev int64, sub uint32) bool { return p.h.wants(rev, sub) }
func (p *hashPart) Add(e HashEntry)                  { p.entries = append(p.entries, e) }

func (p *hashPart) nextKey(key []byte) error {
	if len(p.entries) < p.limit {
		return nil
	}
	p.next = bytes.Clone(key)
	return errHashPartFull
}

func (c *cursor) hashVersions(rev, compactRev int64, h hashSink) error {
	var key, row []byte
	started, seen := false, false // of the key: begun, its newest version at or below rev was met
	for ok := c.it.First(); ok; {
		if IsHeadKey(c.it.Key()) {
			var err error
			if ok, err = c.passHead(); err != nil {
				return err
			}
			continue
		}
		if err := h.step(); err != nil {
			return err
		}
		prefix, at, sub, isVersion := splitVersionKey(c.it.Key())
		if !isVersion {
			return fmt.Errorf("%w: version key %x", errCorruptRow, c.it.Key())
		}
		if !started || !bytes.Equal(prefix, c.prefix) {
			started, seen = true, false
			c.prefix = append(c.prefix[:0], prefix...)
			var err error
			if key, err = appendUserKey(key[:0], prefix); err != nil {
				return err
			}
			if err := h.nextKey(key); err != nil {
				return err
			}
		}
		if at > rev {
			ok = c.it.Next()
			continue
		}
		newest := !seen
		seen = true
		if h.wants(at, sub) {
			value, err := c.it.ValueAndErr()
			if err != nil {
				return fmt.Errorf("mvcc: hash: %w", err)
			}
			v, err := decodeVersionValue(value, at)
			if err != nil {
				return err
			}
			e := HashEntry{Revision: at, Sub: sub, Live: newest && !v.tombstone}
			e.OnlyIfEmpty = at <= compactRev && !e.Live
			if at > compactRev || !v.tombstone {
				if v.compressed {
					if c.copied, err = v.appendValue(c.copied[:0]); err != nil {
						return err
					}
					v.value = c.copied
				}
				row = appendHashedRow(row[:0], key, &v, at, sub)
				e.CRC, e.Len = crc32.Checksum(row, castagnoli), uint32(len(row))
				h.Add(e)
			}
		}
		if at <= compactRev {
			ok = c.it.NextPrefix() // what is older is garbage
		} else {
			ok = c.it.Next()
		}
	}
	if err := c.it.Error(); err != nil {
		return fmt.Errorf("mvcc: hash: %w", err)
	}
	return nil
}

// appendHashedRow appends key and value of a version as they are in etcd's
// bucket: revision '_' sub, both eight bytes, a mark for a tombstone; and the
// encoded KeyValue, of a tombstone only its key. v holds its value uncompressed.
func appendHashedRow(dst, key []byte, v *version, rev int64, sub uint32) []byte {
	dst = binary.BigEndian.AppendUint64(dst, uint64(rev))
	dst = append(dst, '_')
	dst = binary.BigEndian.AppendUint64(dst, uint64(sub))
	if v.tombstone {
		dst = append(dst, hashTombstoneMark)
	}
	bytesField := func(num protowire.Number, b []byte) {
		if len(b) > 0 {
			dst = protowire.AppendTag(dst, num, protowire.BytesType)
			dst = protowire.AppendBytes(dst, b)
		}
	}
	intField := func(num protowire.Number, n int64) {
		if n != 0 {
			dst = protowire.AppendTag(dst, num, protowire.VarintType)
			dst = protowire.AppendVarint(dst, uint64(n))
		}
	}
	bytesField(1, key)
	if v.tombstone {
		return dst
	}
	intField(2, v.createRevision)
	intField(3, rev)
	intField(4, v.version)
	bytesField(5, v.value)
	intField(6, v.lease)
	return dst
}
