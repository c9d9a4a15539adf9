package engine

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strconv"
	"strings"

	"github.com/cockroachdb/pebble/v2/vfs"
	"go.uber.org/zap"
)

// logFile is one of the engine's logs.
type logFile struct {
	number uint64
	name   string
	size   int64
}

// logNumber returns the number of the log of that name.
func logNumber(name string) (number uint64, isLog bool) {
	text, isLog := strings.CutSuffix(name, ".log")
	number, err := strconv.ParseUint(text, 10, 64)
	return number, isLog && err == nil
}

// listLogs returns the logs in a directory, oldest first.
func listLogs(fs vfs.FS, dir string) (logs []logFile, _ error) {
	names, err := fs.List(dir)
	if err != nil {
		return nil, fmt.Errorf("list the engine's files: %w", err)
	}
	for _, name := range names {
		if number, isLog := logNumber(name); isLog {
			info, err := fs.Stat(fs.PathJoin(dir, name))
			if err != nil {
				return nil, fmt.Errorf("size of a log: %w", err)
			}
			logs = append(logs, logFile{number, name, info.Size()})
		}
	}
	slices.SortFunc(logs, func(a, b logFile) int { return cmp.Compare(a.number, b.number) })
	return logs, nil
}

// checkLogs refuses an engine that lacks something of its write-ahead logs that was
// synced. The engine takes an unreadable record of its newest log for what a crash
// leaves of writes that were not synced, and a log that is not there for one that
// never was. Two things tell more: the notes of what was synced, and Raft. min is
// the number of the first log that is needed.
func (d *dataDir) checkLogs(logs []logFile, min uint64) error {
	notes, unreadable, err := readSynced(d.fs, d.enginePath())
	switch {
	case errors.Is(err, os.ErrNotExist):
		if d.id.Notes && !d.isNew {
			return fmt.Errorf("%s: the file %s is missing, so the end of the WAL cannot be verified: "+
				"put it back; if it is lost, and writes that were acknowledged last may be lost, too, make an empty file in its place: %w",
				d.path, d.fs.PathJoin(d.enginePath(), syncedFile), ErrDamaged)
		}
		// An older release did not write it, nor does --unsafe-no-fsync.
	case err != nil:
		return fmt.Errorf("%s: %w", d.path, err)
	case unreadable > 0:
		d.log.Warn("WAL sync marks are corrupt; corruption at the end of the WAL may go undetected",
			zap.String("file", syncedFile), zap.Int("parts", unreadable))
	}
	var newest logScan
	if len(logs) > 0 {
		if newest, err = d.scanLog(logs[len(logs)-1], true); err != nil {
			return err
		}
	}
	for _, note := range notes {
		if note.number >= min {
			if err := d.checkSynced(logs, note, newest); err != nil {
				return err
			}
		}
	}
	if newest.proven {
		return fmt.Errorf("%s: the WAL file %s is unreadable at byte %d, before records that were synced: %w",
			d.path, logs[len(logs)-1].name, newest.readable, ErrDamaged)
	}
	return nil
}

// checkSynced refuses a log of which less can be read than was synced. newest is the scan of the last log.
func (d *dataDir) checkSynced(logs []logFile, note syncedSlot, newest logScan) (err error) {
	i := slices.IndexFunc(logs, func(l logFile) bool { return l.number == note.number })
	if i < 0 {
		return fmt.Errorf("%s: the WAL file %06d.log is missing, but %d bytes of it were synced: %w", d.path, note.number, note.length, ErrDamaged)
	}
	s := newest
	if i < len(logs)-1 {
		if s, err = d.scanLog(logs[i], false); err != nil {
			return err
		}
	}
	if s.readable < int64(note.length) {
		return fmt.Errorf("%s: the WAL file %s is unreadable at byte %d, and was synced up to byte %d: %w",
			d.path, logs[i].name, s.readable, note.length, ErrDamaged)
	}
	return nil
}

// scanLog reads a log up to its first unreadable place. With evidence it goes on, to find out
// whether something later proves that this place was synced. The engine itself knows of the part of
// what was synced that did not fill whole blocks: under load nearly nothing. Raft
// knows better. An entry is applied only when it is durable; so where an entry, and
// behind it the applied state that covers it, can both be read behind an unreadable
// place, that place was durable, too.
func (d *dataDir) scanLog(log logFile, evidence bool) (logScan, error) {
	s := logScan{number: uint32(log.number), entries: map[uint64]uint64{}}
	f, err := d.fs.Open(d.fs.PathJoin(d.enginePath(), log.name), vfs.SequentialReadsOption)
	if err != nil {
		return s, fmt.Errorf("%s: %w", d.path, err)
	}
	defer func() { _ = f.Close() }() // read only
	block := make([]byte, logBlock)
	for offset := int64(0); ; offset += logBlock {
		n, err := io.ReadFull(f, block)
		end := errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF)
		if err != nil && !end {
			return s, fmt.Errorf("%s: read the log %s: %w", d.path, log.name, err)
		}
		s.scan(block[:n], offset)
		if end || s.proven || s.bad && !evidence {
			return s, nil
		}
	}
}
