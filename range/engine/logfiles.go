package engine

import (
	"errors"
	"fmt"
	"os"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/hawser-kv/hawser/internal/background"
)

const (
	// logStepBytes is how far ahead of what is written room is taken for a log.
	// Pebble asks for a whole memtable and a tenth, which an idle store would hold
	// for nothing.
	logStepBytes = 1 << 20
	// maxSpareLogs is how many logs that are no longer needed are kept for the next
	// ones: to overwrite a file is quicker to sync than to let one grow. Under load
	// one is written while the one before waits for its flush.
	maxSpareLogs = 2
)

// logFiles is a file system that knows the sizes of the engine's write-ahead
// logs and notes how far they are synced, and the cleaner that is given those which are no longer needed. Left to
// itself Pebble would keep more of them than there can be memtables, each as large
// as it ever was, and give none up.
type logFiles struct {
	vfs.FS
	// priority times their writes and syncs.
	priority *walPriority
	// synced is nil if no notes are made.
	synced *syncedTable
	// maxSpareBytes bounds what is kept: one huge write must not leave a huge file.
	maxSpareBytes int64
	// changed is signalled when a log begins, and when the open one reaches flushAt, unless that
	// is 0. full says that it was the latter.
	changed background.Signal
	flushAt atomic.Int64
	full    atomic.Bool
	// rotated is set when a log begins, until Tend has seen it.
	rotated atomic.Bool
	mu      struct {
		sync.Mutex
		// sizes has all logs by path, with the room that is taken for them ahead.
		sizes map[string]*int64
		// spares are the paths of those that are no longer needed.
		spares []string
		// drops is how many want none to be kept now. After the last, dropped has none
		// kept before the next log begins: Pebble gives them up some time after the flush.
		drops   int
		dropped bool
	}
}

func isLog(name string) bool   { return strings.HasSuffix(name, ".log") }
func isTable(name string) bool { return strings.HasSuffix(name, ".sst") || isBlob(name) }

// newLogFiles returns fs with an eye on the logs in dir, which may not exist.
func newLogFiles(fs vfs.FS, dir string, maxSpareBytes int64, priority *walPriority) (*logFiles, error) {
	l := &logFiles{FS: fs, maxSpareBytes: maxSpareBytes, priority: priority}
	l.mu.sizes = make(map[string]*int64)
	logs, err := listLogs(fs, dir)
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return nil, err
	}
	for _, log := range logs {
		l.mu.sizes[fs.PathJoin(dir, log.name)] = &log.size
	}
	return l, nil
}

// bytes returns the size of all logs.
func (l *logFiles) bytes() (sum int64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, size := range l.mu.sizes {
		sum += *size
	}
	return sum
}

// cleaner is how Pebble gets rid of files. It embeds Pebble's archiving one for
// what that says of itself: it wants the logs that are no longer needed, so none is
// kept for reuse. FileType is Pebble's, which has no name outside of it.
type cleaner[FileType any] struct {
	pebble.ArchiveCleaner
	logs *logFiles
}

// newCleaner is called with a method of a cleaner for the type of its argument: Pebble
// has FileType in an internal package, so that only the compiler can name it, and it
// does so by the type of a function that has it.
func newCleaner[FileType any](_ func(pebble.ArchiveCleaner, vfs.FS, FileType, string) error, logs *logFiles) cleaner[FileType] {
	return cleaner[FileType]{logs: logs}
}

// String is what the engine's OPTIONS file says.
func (cleaner[FileType]) String() string { return pebble.DeleteCleaner{}.String() }

// Clean deletes a file, or keeps it for the next log.
func (c cleaner[FileType]) Clean(fs vfs.FS, _ FileType, path string) error {
	if isLog(path) && c.logs.keep(path) {
		return nil
	}
	return fs.Remove(path)
}

func (l *logFiles) keep(path string) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	size := l.mu.sizes[path]
	if size == nil || l.mu.drops > 0 || l.mu.dropped || *size > l.maxSpareBytes || len(l.mu.spares) >= maxSpareLogs {
		return false
	}
	l.mu.spares = append(l.mu.spares, path)
	return true
}

// dropSpares deletes the logs that are no longer needed. Until done is called, and
// from then until another log begins, none is kept.
func (l *logFiles) dropSpares() (done func(), err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.mu.drops++
	l.mu.dropped = true
	done = func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.mu.drops--
	}
	for len(l.mu.spares) > 0 {
		path := l.mu.spares[0]
		if err := l.FS.Remove(path); err != nil && !errors.Is(err, os.ErrNotExist) {
			return done, fmt.Errorf("remove a log that is not needed: %w", err)
		}
		l.mu.spares = l.mu.spares[1:]
		delete(l.mu.sizes, path)
	}
	return done, nil
}

// Create makes a file; a log from one that is no longer needed, if there is one.
func (l *logFiles) Create(name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	if !isLog(name) {
		return l.FS.Create(name, c)
	}
	// Without the lock: to begin a log may wait for a file descriptor.
	if spare, size := l.takeSpare(); spare != "" {
		if f, err := l.FS.ReuseForWrite(spare, name, c); err == nil {
			return l.began(f, name, size), nil
		}
		// Somebody removed it, or there was no descriptor: it may have either name, and
		// Create, which tells what is wrong, empties it under the new one.
		_ = l.FS.Remove(spare)
	}
	f, err := l.FS.Create(name, c)
	if err != nil {
		return nil, err
	}
	return l.began(f, name, new(int64)), nil
}

// takeSpare returns a log that is no longer needed, for a new one, and what it
// takes; "" if there is none.
func (l *logFiles) takeSpare() (path string, size *int64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.mu.dropped = l.mu.drops > 0
	if len(l.mu.spares) == 0 {
		return "", nil
	}
	path = l.mu.spares[0]
	l.mu.spares = l.mu.spares[1:]
	size = l.mu.sizes[path]
	delete(l.mu.sizes, path)
	return path, size
}

// began takes note of a new log in a file of some size.
func (l *logFiles) began(f vfs.File, name string, size *int64) *openLog {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.mu.sizes[name] = size
	l.full.Store(false)
	l.rotated.Store(true)
	l.changed.Notify()
	number, _ := logNumber(l.PathBase(name))
	return &openLog{File: f, files: l, number: number, size: size, taken: *size}
}

// Remove deletes a file.
func (l *logFiles) Remove(name string) error {
	err := l.FS.Remove(name)
	if isLog(name) && (err == nil || errors.Is(err, os.ErrNotExist)) {
		l.mu.Lock()
		defer l.mu.Unlock()
		delete(l.mu.sizes, name)
	}
	return err
}

// openLog is a log that is written, from its beginning to its end. Pebble makes one call at a time.
type openLog struct {
	vfs.File
	files  *logFiles
	number uint64
	size   *int64 // guarded by files.mu
	// written is where the next write begins, taken the end of the room that the
	// file has, and synced the length that was noted last.
	written, taken, synced int64
	// ahead: the file system takes room when it is asked to.
	ahead bool
	// full: it has reached flushAt.
	full bool
}

// Preallocate says that more is to come. Room is taken in steps instead, as it is
// needed.
func (f *openLog) Preallocate(_, _ int64) error {
	f.ahead = true
	return nil
}

// Write appends.
func (f *openLog) Write(p []byte) (int, error) {
	if end := f.written + int64(len(p)); f.ahead && end > f.taken {
		length := max(end-f.taken, logStepBytes)
		if err := f.File.Preallocate(f.taken, length); err == nil {
			f.grow(f.taken + length)
		} else {
			f.ahead = false // the write itself tells what is wrong
		}
	}
	n, err := f.files.priority.write(f.File, p)
	f.written += int64(n)
	f.grow(f.written)
	if at := f.files.flushAt.Load(); at > 0 && f.written >= at && !f.full {
		f.full = true
		f.files.full.Store(true)
		f.files.changed.Notify()
	}
	return n, err
}

func (f *openLog) grow(to int64) {
	if to <= f.taken {
		return
	}
	f.taken = to
	f.files.mu.Lock()
	*f.size = to
	f.files.mu.Unlock()
}

func (f *openLog) Sync() error { return f.note(f.File.Sync()) }

func (f *openLog) SyncData() error { return f.note(f.files.priority.sync(f.File)) }

// note takes the result of a sync, and returns it.
func (f *openLog) note(err error) error {
	if err == nil && f.files.synced != nil && f.written > f.synced {
		f.synced = f.written
		f.files.synced.note(f.number, uint64(f.written))
	}
	return err
}

// Close makes the marks of a WAL that has ended durable.
func (f *openLog) Close() error {
	err := f.File.Close()
	if err == nil && f.files.synced != nil {
		f.files.synced.sync()
	}
	return err
}
