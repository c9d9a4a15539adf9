package audit

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/internal/logging"
)

const (
	// bufferBytes bounds the records that wait, beside as many that are being written.
	bufferBytes = 8 << 20
	// chunkBytes bounds one write. It exceeds any line, and fits the smallest rotated file.
	chunkBytes = 256 << 10
	// patience is how long starting and stopping wait for the disk.
	patience = 2 * time.Second
	// retryPause follows a failed write.
	retryPause = 250 * time.Millisecond
)

// journal is a bounded buffer of records and the goroutine that writes them. It keeps what it cannot
// write and retries. When the buffer is full it drops new records, and later writes a gap record
// in their place.
type journal struct {
	open     func() (io.WriteCloser, error)
	node     string
	logger   *zap.Logger
	warnings logging.Limiter

	// file is nil while it is closed. Only the writer uses it.
	file io.WriteCloser
	// wake has room for one signal. abandoned closes when close stops waiting, done when the writer ends.
	wake, abandoned, done chan struct{}

	accepted, written, dropped, failures atomic.Uint64

	mu struct {
		sync.Mutex
		pending []byte
		// gap follows pending. Nothing is added to pending while there is one.
		gap gap
		// busySince is when the writer took the oldest records that it has not written, or zero.
		busySince time.Time
		closed    bool
	}
}

// gap is a run of dropped records.
type gap struct {
	records  uint64
	from, to time.Time
}

// openJournal starts a log. It fails if the file cannot be opened, unless its disk is full or stalled.
func openJournal(open func() (io.WriteCloser, error), node string, logger *zap.Logger) (*journal, error) {
	l := &journal{
		open: open, node: node, logger: logger, warnings: logging.Limiter{Interval: time.Minute},
		wake: make(chan struct{}, 1), abandoned: make(chan struct{}), done: make(chan struct{}),
	}
	l.add(&record{Event: eventStart})
	opened := make(chan error, 1)
	go l.run(opened)
	select {
	case err := <-opened:
		if err != nil && !errors.Is(err, syscall.ENOSPC) && !errors.Is(err, syscall.EDQUOT) {
			close(l.abandoned)
			return nil, fmt.Errorf("audit log: %w", err)
		}
	case <-time.After(patience):
		logger.Warn("audit log is not open yet; buffering records")
	}
	return l, nil
}

// add queues a record, or drops it. It does not block.
func (l *journal) add(r *record) {
	now := time.Now()
	line := r.encode(now, l.node)
	l.mu.Lock()
	g := &l.mu.gap
	drop := l.mu.closed || g.records > 0 || len(l.mu.pending)+len(line) > bufferBytes
	if drop {
		if g.records == 0 {
			g.from = now
		}
		g.records++
		g.to = now
		l.dropped.Add(1)
	} else {
		l.mu.pending = append(l.mu.pending, line...)
		l.accepted.Add(1)
	}
	first := drop && g.records == 1
	l.mu.Unlock()
	background.Wake(l.wake)
	if first && l.warnings.Allow("drop", now) {
		l.logger.Warn("audit log buffer is full; dropping records")
	}
}

// take exchanges the pending records for an empty buffer. last says that no more will come.
func (l *journal) take(empty []byte) (lines []byte, last bool) {
	now := time.Now()
	l.mu.Lock()
	defer l.mu.Unlock()
	lines, l.mu.pending = l.mu.pending, empty
	mark := func(r *record) {
		lines = append(lines, r.encode(now, l.node)...)
		l.accepted.Add(1)
	}
	if g := l.mu.gap; g.records > 0 {
		mark(&record{Event: eventGap, Dropped: g.records, Since: timestamp(g.from), Until: timestamp(g.to)})
		l.mu.gap = gap{}
	}
	if l.mu.closed {
		mark(&record{Event: eventStop})
	}
	l.mu.busySince = time.Time{}
	if len(lines) > 0 {
		l.mu.busySince = now
	}
	return lines, l.mu.closed
}

func (l *journal) run(opened chan<- error) {
	defer close(l.done)
	defer l.closeFile()
	lines, last := l.take(nil) // first, so that an open that hangs counts as blocked
	err := l.openFile()
	opened <- err
	if err != nil && !l.pause() {
		return
	}
	for l.writeAll(lines) && !last {
		if len(lines) == 0 {
			<-l.wake
		}
		if cap(lines) > chunkBytes {
			lines = nil // memory that a burst needed is given back
		}
		lines, last = l.take(lines[:0])
	}
}

// writeAll writes whole lines, so that rotation divides none, and resumes a write that failed
// halfway. It reports false if the log was abandoned first.
func (l *journal) writeAll(lines []byte) bool {
	for len(lines) > 0 {
		end := bytes.LastIndexByte(lines[:min(len(lines), chunkBytes)], '\n') + 1
		for chunk := lines[:end]; len(chunk) > 0; {
			n, err := l.write(chunk)
			l.written.Add(uint64(bytes.Count(chunk[:n], []byte{'\n'})))
			if chunk = chunk[n:]; err != nil {
				l.failed(err)
				if !l.pause() {
					return false
				}
			}
		}
		lines = lines[end:]
	}
	return true
}

func (l *journal) write(chunk []byte) (int, error) {
	if err := l.openFile(); err != nil {
		return 0, err
	}
	return l.file.Write(chunk)
}

func (l *journal) failed(err error) {
	l.failures.Add(1)
	// If the operator deletes the file to make space, only closing it frees that space. A FIFO
	// keeps what its last reader has left only while it is open.
	if !errors.Is(err, syscall.EPIPE) {
		l.closeFile()
	}
	if l.warnings.Allow("write", time.Now()) {
		l.logger.Warn("failed to write the audit log; retrying", zap.Error(err))
	}
}

// pause waits before a retry. It reports false if the log was abandoned.
func (l *journal) pause() bool {
	select {
	case <-l.abandoned:
		return false
	case <-time.After(retryPause):
		return true
	}
}

func (l *journal) openFile() error {
	if l.file != nil {
		return nil
	}
	file, err := l.open()
	if err == nil {
		l.file = file
	}
	return err
}

func (l *journal) closeFile() {
	if l.file == nil {
		return
	}
	if err := l.file.Close(); err != nil && l.warnings.Allow("close", time.Now()) {
		l.logger.Warn("failed to close the audit log", zap.Error(err))
	}
	l.file = nil
}

// blocked returns how long the writer has been busy with its current records.
func (l *journal) blocked() time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.mu.busySince.IsZero() {
		return 0
	}
	return time.Since(l.mu.busySince)
}

// close writes what is buffered and a stop record, or gives up after a short wait.
func (l *journal) close() {
	l.mu.Lock()
	again := l.mu.closed
	l.mu.closed = true
	l.mu.Unlock()
	if again {
		return
	}
	background.Wake(l.wake)
	select {
	case <-l.done:
	case <-time.After(patience):
		close(l.abandoned)
		written := l.written.Load()
		l.logger.Warn("stopping with unwritten audit records", zap.Uint64("records", l.accepted.Load()-written))
	}
}
