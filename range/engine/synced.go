package engine

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"os"
	"slices"
	"sync"

	"github.com/cockroachdb/pebble/v2/vfs"
	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/internal/durable"
)

// syncedFile stands beside the engine's files and says of each of its logs how
// many bytes are known to be synced. The engine itself does not note that, so that
// it takes damage at the end of its newest log for what a crash leaves of writes
// that nobody was told of.
//
// A slot is written in place after each sync of a log, before the sync is
// answered, and the file is synced when a log ends, not with each write. So after
// the end of the process it is exact, and after the end of the machine it may be as
// old as the system lets unwritten pages become, but never says more than was
// synced.
const syncedFile = "SYNCED"

// The file is a header and slots of one size, which no sector's border cuts: a
// crash leaves a slot as it was or as it is.
const (
	syncedFormat   = 1
	syncedSlotSize = 32
	// syncedSlots is more than the logs that can be there at once: one for each
	// memtable, of which the engine has at most MemTableStopWritesThreshold.
	syncedSlots = 31
)

var syncedMagic = [8]byte{'H', 'W', 'S', 'Y', 'N', 'C', 'E', 'D'}

// syncedSlot says that the first length bytes of a log are synced.
type syncedSlot struct{ number, length uint64 }

func (s syncedSlot) encode() []byte {
	b := make([]byte, 0, syncedSlotSize)
	b = binary.BigEndian.AppendUint64(b, s.number)
	b = binary.BigEndian.AppendUint64(b, s.length)
	return sealSlot(b)
}

// sealSlot fills a slot up, its last four bytes with a checksum.
func sealSlot(b []byte) []byte {
	b = append(b, make([]byte, syncedSlotSize-4-len(b))...)
	return binary.BigEndian.AppendUint32(b, crc32.Checksum(b, castagnoli))
}

// openSlot returns what a slot holds, and whether it is what sealSlot made.
func openSlot(b []byte) ([]byte, bool) {
	return b[:syncedSlotSize-4], crc32.Checksum(b[:syncedSlotSize-4], castagnoli) == binary.BigEndian.Uint32(b[syncedSlotSize-4:])
}

func syncedHeader() []byte {
	return sealSlot(binary.BigEndian.AppendUint32(bytes.Clone(syncedMagic[:]), syncedFormat))
}

// readSynced reads the file of a directory, by the number of the log. What cannot
// be read of it is left out and counted: it proves nothing, and the logs may be
// good. Without a file it is empty, with an error that wraps os.ErrNotExist.
func readSynced(fs vfs.FS, dir string) (slots []syncedSlot, unreadable int, err error) {
	b, err := readUpTo(fs, dir, syncedFile, syncedSlotSize*(1+syncedSlots))
	if err != nil {
		return nil, 0, err
	}
	if len(b) < syncedSlotSize {
		return nil, 1, nil
	}
	header, whole := openSlot(b[:syncedSlotSize])
	if !whole || [8]byte(header) != syncedMagic {
		unreadable++ // the slots have checksums of their own
	} else if format := binary.BigEndian.Uint32(header[8:]); format > syncedFormat {
		return nil, 0, fmt.Errorf("%w: %w", ErrNewerFormat,
			&durable.NewerFormatError{What: "the file " + syncedFile, Format: format, Known: syncedFormat})
	}
	for b = b[syncedSlotSize:]; len(b) >= syncedSlotSize; b = b[syncedSlotSize:] {
		slot, whole := openSlot(b[:syncedSlotSize])
		s := syncedSlot{binary.BigEndian.Uint64(slot), binary.BigEndian.Uint64(slot[8:])}
		switch {
		case whole && s.number > 0:
			slots = append(slots, s)
		case !whole && !allZero(b[:syncedSlotSize]):
			unreadable++
		}
	}
	return slots, unreadable, nil
}

// syncedTable writes the file. Nothing depends on it while the engine is open: who
// cannot write it goes on, and it stays at what it was. Safe for concurrent use.
type syncedTable struct {
	f   vfs.File
	log *zap.Logger
	mu  struct {
		sync.Mutex
		// owner has the log of each slot; next is the slot that is taken next, the oldest.
		owner   [syncedSlots]uint64
		next    int
		failing background.Episode
	}
}

// openSynced makes the file of an engine that is about to be opened anew, with
// what it said of logs that are still needed: those with a number of min or more.
func openSynced(fs vfs.FS, dir string, min uint64, log *zap.Logger) (*syncedTable, error) {
	old, _, err := readSynced(fs, dir)
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return nil, err
	}
	t := &syncedTable{log: log}
	b := syncedHeader()
	for _, s := range old {
		if s.number >= min && t.mu.next < syncedSlots-1 {
			b = append(b, s.encode()...)
			t.take(s.number)
		}
	}
	b = append(b, make([]byte, syncedSlotSize*(1+syncedSlots)-len(b))...)
	if err := replaceFile(fs, dir, syncedFile, b); err != nil {
		return nil, err
	}
	t.f, err = fs.OpenReadWrite(fs.PathJoin(dir, syncedFile), vfs.WriteCategoryUnspecified)
	return t, err
}

// take gives a log the next place.
func (t *syncedTable) take(number uint64) int {
	i := t.mu.next
	t.mu.owner[i] = number
	t.mu.next = (i + 1) % syncedSlots
	return i
}

// note says that the first length bytes of a log are synced.
func (t *syncedTable) note(number, length uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	i := slices.Index(t.mu.owner[:], number)
	if i < 0 {
		i = t.take(number)
	}
	_, err := t.f.WriteAt(syncedSlot{number, length}.encode(), int64(syncedSlotSize*(1+i)))
	t.noticed(err)
}

// sync makes what was noted durable.
func (t *syncedTable) sync() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.noticed(t.f.SyncData())
}

// noticed logs the first of errors that follow each other.
func (t *syncedTable) noticed(err error) {
	if t.mu.failing.Begins(err) {
		t.log.Warn("failed to write WAL sync marks; corruption at the end of the WAL may go undetected", zap.Error(err))
	}
}

func (t *syncedTable) close() error { return t.f.Close() }
