package etcdfile

import (
	"bufio"
	"cmp"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"slices"

	"google.golang.org/protobuf/encoding/protowire"
)

// Types of WAL records.
const (
	metadataRecord = 1
	entryRecord    = 2
	stateRecord    = 3
	checksumRecord = 4
	snapshotRecord = 5
)

// Types of Raft entries.
const (
	normalEntry     = 0
	confChangeEntry = 1
)

// Member is a member of an etcd cluster, in etcd's JSON.
type Member struct {
	ID       uint64   `json:"id"`
	Name     string   `json:"name"`
	PeerURLs []string `json:"peerURLs"`
}

// walSummary is what an import needs to know of a WAL.
type walSummary struct {
	nodeID uint64
	// term is the highest Raft term.
	term uint64
	// firstIndex is that of the first entry, and lastWrite that of the last entry which may change
	// keys, leases or authentication. Either is 0 if there is none.
	firstIndex, lastWrite uint64
	// served is true if there is any entry besides configuration changes.
	served bool
	// changes are in the order of the file.
	changes []memberChange

	// checksum chains the records of all files.
	checksum uint32
}

var errWALRecord = errors.New("a record is incomplete or damaged")

// read adds one WAL file of the given size. Files must be read in order.
func (w *walSummary) read(file io.Reader, size int64) error {
	in := bufio.NewReaderSize(file, 64<<10)
	var record []byte
	for left := size; left > 0; {
		// A frame is its length in 7 bytes, a byte that gives the padding, the record and the padding.
		var header [8]byte
		if _, err := io.ReadFull(in, header[:]); err != nil {
			return fmt.Errorf("%w: %w", errWALRecord, err)
		}
		length, padding := int64(le.Uint64(header[:])<<8>>8), int64(header[7]&7)
		if header == [8]byte{} {
			return requireZeros(in)
		}
		if left -= 8 + length + padding; left < 0 {
			return errWALRecord
		}
		record = slices.Grow(record[:0], int(length+padding))[:length+padding]
		if _, err := io.ReadFull(in, record); err != nil {
			return fmt.Errorf("%w: %w", errWALRecord, err)
		}
		if !w.addRecord(record[:length]) {
			return errWALRecord
		}
	}
	return nil
}

// requireZeros checks that the preallocated end of a file hides no records.
func requireZeros(in io.Reader) error {
	buffer := make([]byte, 64<<10)
	zeros := make([]byte, len(buffer))
	for {
		n, err := in.Read(buffer)
		switch {
		case string(buffer[:n]) != string(zeros[:n]):
			return errWALRecord
		case errors.Is(err, io.EOF):
			return nil
		case err != nil:
			return err
		}
	}
}

// smallMessage holds the fields 1 to 4 of a protobuf message.
type smallMessage struct {
	numbers [5]uint64
	data    [5][]byte
}

func parseSmall(message []byte) (m smallMessage, ok bool) {
	ok = eachField(message, func(field protowire.Number, number uint64, data []byte) {
		if int(field) < len(m.numbers) {
			m.numbers[field], m.data[field] = number, data
		}
	})
	return m, ok
}

func (w *walSummary) addRecord(encoded []byte) bool {
	record, ok := parseSmall(encoded)
	kind, checksum, data := record.numbers[1], uint32(record.numbers[2]), record.data[3]
	if kind == checksumRecord && w.checksum == 0 {
		w.checksum = checksum // Earlier files were purged.
	}
	w.checksum = crc32.Update(w.checksum, castagnoli, data)
	m, parsed := parseSmall(data)
	if !ok || !parsed || checksum != w.checksum {
		return false
	}
	switch kind {
	case metadataRecord:
		w.nodeID = m.numbers[1]
	case stateRecord:
		w.term = max(w.term, m.numbers[1])
	case entryRecord:
		return w.addEntry(m.numbers[1], m.numbers[2], m.numbers[3], m.data[4])
	case checksumRecord, snapshotRecord:
	default:
		return false
	}
	return true
}

func (w *walSummary) addEntry(kind, term, index uint64, data []byte) bool {
	if index == 0 {
		return false
	}
	w.firstIndex = cmp.Or(w.firstIndex, index)
	w.lastWrite = min(w.lastWrite, index-1) // An entry replaces those at and above its index.
	switch kind {
	case normalEntry:
		if w.served = true; mayWrite(data) {
			w.lastWrite = index
		}
		return true
	case confChangeEntry:
		change, ok := parseMemberChange(index, term, data)
		w.changes = append(w.changes, change)
		return ok
	}
	return false
}

// harmlessFields are the fields of etcd's InternalRaftRequest that change nothing that is
// imported. Older versions of etcd do not always record such entries as applied.
var harmlessFields = []protowire.Number{
	1, 100, // ID, header
	3, 10, 11, // range, alarm, lease checkpoint
	1012, 1013, 1102, 1106, 1107, 1202, // authenticate, and reads of the auth state
	1300, 1301, 1302, // cluster version, member attributes, downgrade
}

// mayWrite reports whether a normal entry may change keys, leases or authentication.
func mayWrite(request []byte) bool {
	harmless, v2 := true, false
	ok := eachField(request, func(field protowire.Number, _ uint64, _ []byte) {
		harmless = harmless && slices.Contains(harmlessFields, field)
		v2 = v2 || field == 2 // A request to the v2 store, with which etcd 3.4 and 3.5 publish members.
	})
	return !ok || !harmless && !v2
}
