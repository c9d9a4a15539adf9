package mvcc

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"math"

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
	_, err := s.hashVersions(start, end, hashWalk{rev, compactRev, h, math.MaxInt, h.Add})
	return err
}

// hashWalk gives add the versions that h wants for the hash at rev. It begins no further key after limit of them.
type hashWalk struct {
	rev, compactRev int64
	h               *Hasher
	limit           int
	add             func(HashEntry)
}

// hashVersions walks [start, end), and returns the key at which the limit has stopped it, or nil.
func (s *Store) hashVersions(start, end []byte, w hashWalk) (next []byte, err error) {
	err = s.reader.withSpan(start, end, func(c *cursor) (err error) {
		switch {
		case c.pending.from(start, end, 0) <= w.rev:
			return ErrPending
		case s.reader.gaps.Hides(max(w.compactRev, 0), start, end) || w.rev < w.compactRev:
			return ErrCompacted
		}
		next, err = c.hashVersions(w)
		return err
	})
	return next, err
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
	h := NewHasher(0)
	h.Pause, h.live, h.after, h.upTo = pause, window.LiveKnown, window.After, window.UpTo
	next, err = s.hashVersions(start, end, hashWalk{rev, compactRev, h, limit, func(e HashEntry) { entries = append(entries, e) }})
	return entries, next, err
}

func (c *cursor) hashVersions(w hashWalk) (next []byte, err error) {
	var r row
	var key, hashed []byte
	seen := false // the key's newest version at or below w.rev was met
	for ok := c.it.First(); c.onVersion(ok, &r); {
		if err := w.h.step(); err != nil {
			return nil, err
		}
		if key == nil || !bytes.Equal(r.prefix, c.prefix) {
			c.prefix, seen = append(c.prefix[:0], r.prefix...), false
			if key, err = appendUserKey(key[:0], r.prefix); err != nil || w.limit <= 0 {
				return key, err
			}
		}
		at := r.modRevision
		if at <= w.rev && w.h.wants(r.place()) {
			err := c.readVersion(&r, withValue)
			if err == nil && r.compressed {
				c.copied, err = r.appendValue(c.copied[:0])
				r.value = c.copied
			}
			if err != nil {
				return nil, fmt.Errorf("mvcc: hash: %w", err)
			}
			if at > w.compactRev || !r.tombstone {
				hashed = appendHashedRow(hashed[:0], key, &r.version, at, r.sub)
				e := HashEntry{Revision: at, Sub: r.sub, CRC: crc32.Checksum(hashed, castagnoli), Len: uint32(len(hashed)), Live: !seen && !r.tombstone}
				e.OnlyIfEmpty = at <= w.compactRev && !e.Live
				w.add(e)
				w.limit--
			}
		}
		seen = at <= w.rev
		if at <= w.compactRev {
			ok = c.it.NextPrefix() // what is older is garbage
		} else {
			ok = c.it.Next()
		}
	}
	return nil, c.scanError()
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
