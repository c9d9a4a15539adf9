package engine

import (
	"bytes"
	"encoding/binary"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/batchrepr"

	"github.com/hawser-kv/hawser/internal/durable"
	"github.com/hawser-kv/hawser/range/raftlog"
)

// logScan reads the blocks of a log in order.
type logScan struct {
	number uint32
	// readable is up to where everything could be read, and bad says that the place there could not.
	readable int64
	bad      bool
	// record is what is there of the record that the next chunk goes on with;
	// nil if none is known.
	record []byte
	// entries has the lowest index of each group's entries behind that place.
	entries map[uint64]uint64
	proven  bool
}

func (s *logScan) scan(block []byte, offset int64) {
	for at := 0; at < len(block); {
		b := block[at:]
		if len(b) < logHeaderSync && allZero(b) {
			s.good(offset + int64(len(block))) // the end of a block is left out
			return
		}
		if len(b) < logHeader {
			s.unread()
			return
		}
		if s.trailer(b[:logHeader]) {
			// What follows is of a log that was here before.
			s.good(offset + int64(at+logHeader))
			s.unread()
			at += logHeader
			continue
		}
		kind, header := b[6], logHeader
		if kind >= firstSyncType {
			header = logHeaderSync
		}
		end := header + int(binary.LittleEndian.Uint16(b[4:]))
		if kind < firstLogType || kind >= beyondSyncType || end > len(b) ||
			binary.LittleEndian.Uint32(b[7:]) != s.number || binary.LittleEndian.Uint32(b) != masked(b[6:end]) {
			s.unread()
			at += s.skip(b)
			continue
		}
		if s.bad {
			s.chunk((kind-firstLogType)%4, b[header:end])
		}
		at += end
		s.good(offset + int64(at))
	}
}

// skip returns the distance to the next place in b that has the log's number where a chunk has it.
// A reused file has tens of megabytes of an older log behind its end.
func (s *logScan) skip(b []byte) int {
	const numberAt = 7
	var number [4]byte
	binary.LittleEndian.PutUint32(number[:], s.number)
	if i := bytes.Index(b[1+numberAt:], number[:]); i >= 0 {
		return 1 + i
	}
	return len(b)
}

// good says that all is readable up to an offset, unless something before is not.
func (s *logScan) good(offset int64) {
	if !s.bad {
		s.readable = offset
	}
}

// unread says that nothing can be read at the current place.
func (s *logScan) unread() { s.bad, s.record = true, nil }

// trailer reports whether b is the end of a log that was closed: a whole chunk with
// nothing in it, of the next log.
func (s *logScan) trailer(b []byte) bool {
	return b[6] == firstLogType && binary.LittleEndian.Uint32(b[7:]) == s.number+1 && allZero(b[:6])
}

func allZero(b []byte) bool { return bytes.Count(b, []byte{0}) == len(b) }

// chunk takes a chunk behind what is unreadable.
func (s *logScan) chunk(position byte, payload []byte) {
	const first, middle, last = 1, 2, 3
	switch {
	case position == middle && s.record != nil:
		s.record = append(s.record, payload...)
	case position == last && s.record != nil:
		s.batch(append(s.record, payload...))
		s.record = nil
	case position == first:
		s.record = append(make([]byte, 0, 2*logBlock), payload...)
	case position == 0:
		s.batch(payload)
		s.record = nil
	}
}

// batch looks for entries, and for what covers earlier ones.
func (s *logScan) batch(repr []byte) {
	if len(repr) < batchrepr.HeaderLen {
		return
	}
	found := map[uint64]uint64{}
	for r := batchrepr.Read(repr); ; {
		kind, key, value, ok, err := r.Next()
		if !ok || err != nil {
			break
		}
		if kind != pebble.InternalKeyKindSet || len(key) < 10 || key[0] != durable.GroupPrefix {
			continue // what is deleted is old
		}
		group := binary.BigEndian.Uint64(key[1:])
		switch key[9] {
		case durable.KindLog:
			if len(key) == 18 {
				index := binary.BigEndian.Uint64(key[10:])
				if low, ok := found[group]; !ok || index < low {
					found[group] = index
				}
			}
		case durable.KindApplied:
			a, err := raftlog.DecodeApplied(key, value)
			if low, ok := s.entries[group]; ok && err == nil && low <= a.Index {
				s.proven = true
			}
		}
	}
	// Only now, as of one batch nothing can be said: its own entries were not durable yet.
	for group, index := range found {
		if low, ok := s.entries[group]; !ok || index < low {
			s.entries[group] = index
		}
	}
}
