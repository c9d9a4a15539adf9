package mvcc

import (
	"encoding/binary"
	"hash/crc32"
	"math"
	"slices"

	"google.golang.org/protobuf/encoding/protowire"

	"github.com/hawser-kv/hawser/internal/invariants"
)

// DefaultHashEntries is how many versions a Hasher holds: 48 MiB of sums, which a
// keyspace of two million versions needs for one walk.
const DefaultHashEntries = 2 << 20

// Hasher makes etcd's hash from the versions of all spans of the keyspace, which
// come in any order (Store.HashVersions). The hash needs them in order, and there
// may be more than fit into memory. So it holds a bounded number: those that come
// first in the order, and of the others it remembers that they were there. They
// come in a further walk over all spans, which passes over what is summed up:
//
//	h := NewHasher(0)
//	for more := true; more; more = h.EndWalk() {
//		// HashVersions of every span
//	}
//	sum := h.Sum()
//
// With a Sorter, one walk is enough. A Hasher belongs to one goroutine.
type Hasher struct {
	// Pause, if not nil, is called now and then during a walk, which ends with its
	// error: the walk is long and waits for nothing, so whoever makes it lets others
	// run there, and looks whether anybody wants the hash still.
	Pause func() error
	// Sorter, if it is set before a walk, orders all remaining versions. If it fails, as on a
	// full disk, further walks do without it. The caller closes it.
	Sorter Sorter

	limit   int
	entries []HashEntry
	// after: everything up to it is in crc. upTo: what is above it is for another
	// walk.
	after, upTo Place
	crc         uint32
	shifts      map[uint32]uint32 // by length
	// walks that have ended. In the first it is found whether any key is live.
	walks int
	live  bool
	steps int
	// sortErr is the Sorter's first error.
	sortErr error
	record  [hashRecordBytes]byte
	plain   plainHash
}

// Sorter is an external sort of records by key.
type Sorter interface {
	// Add copies a record.
	Add(key, value []byte) error
	// Each visits the records in order.
	Each(visit func(key, value []byte) error) error
	Close() error
}

// In a Sorter, a HashEntry has the key revision (8) | sub (4), and the value CRC (4) | Len (4) | OnlyIfEmpty (1).
const hashKeyBytes, hashRecordBytes = 12, 21

func (e *HashEntry) place() Place { return Place{e.Revision, e.Sub} }

var lastHashPlace = Place{math.MaxInt64, math.MaxUint32}

// NewHasher returns a Hasher that holds at most limit versions, at least 2; 0 means
// DefaultHashEntries.
func NewHasher(limit int) *Hasher {
	if limit <= 0 {
		limit = DefaultHashEntries
	}
	return &Hasher{
		limit: max(limit, 2), after: Place{Revision: -1}, upTo: lastHashPlace,
		crc: crc32.Checksum([]byte(hashName), castagnoli), shifts: make(map[uint32]uint32),
	}
}

// stepsWithoutPause take some tens of microseconds, or some hundreds with values of
// a few kilobytes.
const stepsWithoutPause = 64

func (h *Hasher) step() error {
	if h.steps++; h.steps%stepsWithoutPause == 0 && h.Pause != nil {
		return h.Pause()
	}
	return nil
}

// Window says which versions the walk under way wants.
func (h *Hasher) Window() HashWindow {
	return HashWindow{LiveKnown: h.walks > 0 || h.live, After: h.after, UpTo: h.upTo}
}

// wants reports whether Add of the version would do anything in this walk.
func (h *Hasher) wants(at Place) bool {
	// Whether a key is live must be known of all.
	return h.walks == 0 && !h.live || at.compare(h.after) > 0 && at.compare(h.upTo) <= 0
}

// Add takes a version of the walk under way.
func (h *Hasher) Add(e HashEntry) {
	if invariants.Enabled {
		h.plain.add(e)
	}
	h.live = h.live || e.Live
	if at := e.place(); at.compare(h.after) <= 0 || at.compare(h.upTo) > 0 || e.OnlyIfEmpty && h.live {
		return
	}
	if h.Sorter != nil {
		h.addToSorter(e)
		return
	}
	if len(h.entries) == h.limit {
		h.makeRoom()
		if e.place().compare(h.upTo) > 0 {
			return
		}
	}
	h.entries = append(h.entries, e)
}

func (h *Hasher) addToSorter(e HashEntry) {
	if h.sortErr != nil {
		return
	}
	r := binary.BigEndian.AppendUint64(h.record[:0], uint64(e.Revision))
	r = binary.BigEndian.AppendUint32(r, e.Sub)
	r = binary.BigEndian.AppendUint32(r, e.CRC)
	r = binary.BigEndian.AppendUint32(r, e.Len)
	r = append(r, byte(protowire.EncodeBool(e.OnlyIfEmpty)))
	h.sortErr = h.Sorter.Add(r[:hashKeyBytes], r[hashKeyBytes:])
}

// sumSorted computes the hash from the Sorter, which is not used again. A failure leaves the sum unchanged.
func (h *Hasher) sumSorted() error {
	sorter := h.Sorter
	h.Sorter = nil
	if h.sortErr != nil {
		return h.sortErr
	}
	crc := h.crc
	err := sorter.Each(func(_, value []byte) error {
		if onlyIfEmpty := value[8] == 1; !onlyIfEmpty || !h.live {
			crc = h.shifted(crc, binary.BigEndian.Uint32(value[4:])) ^ binary.BigEndian.Uint32(value)
		}
		return h.step()
	})
	if err == nil {
		h.crc = crc
	}
	return err
}

// makeRoom drops what does not count after all, and if that is little the upper
// half.
func (h *Hasher) makeRoom() {
	h.dropDead()
	if len(h.entries) <= h.limit/2 {
		return
	}
	h.sort()
	h.entries = h.entries[:h.limit/2]
	h.upTo = h.entries[len(h.entries)-1].place()
}

func (h *Hasher) dropDead() {
	if h.live {
		h.entries = slices.DeleteFunc(h.entries, func(e HashEntry) bool { return e.OnlyIfEmpty })
	}
}

func (h *Hasher) sort() {
	slices.SortFunc(h.entries, func(a, b HashEntry) int { return a.place().compare(b.place()) })
}

// EndWalk ends a walk over all spans. It reports whether there must be another.
func (h *Hasher) EndWalk() (again bool) {
	if invariants.Enabled {
		defer h.verifySum(&again)
	}
	h.walks++
	if h.Sorter != nil {
		return h.sumSorted() != nil // the next walk meets an error of Pause again
	}
	h.dropDead()
	h.sort()
	for i := range h.entries {
		e := &h.entries[i]
		h.crc = h.shifted(h.crc, e.Len) ^ e.CRC
	}
	h.entries = h.entries[:0]
	again = h.upTo != lastHashPlace
	h.after, h.upTo = h.upTo, lastHashPlace
	return again
}

// crcZeros shift a CRC faster than a multiplication does.
var crcZeros [1024]byte

// shifted returns crc * x^(8*n).
func (h *Hasher) shifted(crc, n uint32) uint32 {
	if n <= uint32(len(crcZeros)) {
		return ^crc32.Update(^crc, castagnoli, crcZeros[:n])
	}
	shift, ok := h.shifts[n]
	if !ok {
		shift = crcShift(n)
		if len(h.shifts) < maxHashShifts {
			h.shifts[n] = shift
		}
	}
	return crcMultiply(shift, crc)
}

// maxHashShifts bounds the shifts that are kept, one for each length of a row.
const maxHashShifts = 1 << 16

// Sum returns the hash, when EndWalk has asked for no other walk.
func (h *Hasher) Sum() uint32 { return h.crc }

// A CRC is a polynomial over GF(2) modulo that of the code. The CRC of a||b is
// crc(a) * x^(8*len(b)) + crc(b). Bits are reflected: the highest is x^0.

// crcMultiply multiplies two polynomials.
func crcMultiply(a, b uint32) uint32 {
	var p uint32
	for m := uint32(1) << 31; a != 0; m >>= 1 {
		if a&m != 0 {
			p ^= b
			a &^= m
		}
		carry := b & 1
		b >>= 1
		if carry != 0 {
			b ^= crc32.Castagnoli
		}
	}
	return p
}

// crcShift returns x^(8*n).
func crcShift(n uint32) uint32 {
	result, square := uint32(1)<<31, uint32(1)<<(31-8) // 1, x^8
	for ; n > 0; n >>= 1 {
		if n&1 != 0 {
			result = crcMultiply(result, square)
		}
		square = crcMultiply(square, square)
	}
	return result
}
