package simulation

import (
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/hawser-kv/hawser/internal/capacity/diskspace"
)

// disk is a node's. A crash keeps what was synced, and of the rest what the system
// happened to have written; DESIGN.md says what that may be.
//
// Only the engine's log and the notes of how far it is synced have anything that is
// not synced when a step ends. The engine writes its log with a goroutine of its own,
// so how much of it has reached the file at a crash would depend on the scheduler:
// the crash lets the engine write all of it, which always gives the same bytes, and
// then chooses.
type disk struct {
	mem *vfs.MemFS
	// lies: logs say that they are synced and are not.
	lies atomic.Bool
	// tight: it reports less free space than its reserve, but enough for a start.
	tight atomic.Bool
	// syncs counts the syncs of logs, and the crashes, after which nothing is unsynced either.
	syncs atomic.Int64
	// blobFiles counts those that were created.
	blobFiles atomic.Int64
	reads     readFault
	mu        struct {
		sync.Mutex
		// log is the newest of the engine's logs, notes the path of the notes.
		log   *logFile
		notes string
		// imageAfter counts steps of flushes and compactions down to a crash before one
		// of them; 0 for none. image is the disk then.
		imageAfter int
		image      *vfs.MemFS
	}
}

func newDisk() *disk { return &disk{mem: vfs.NewCrashableMem()} }

// sector is what a disk writes whole or not at all.
const sector = 512

// keep is what a crash keeps of what was not synced.
type keep int

const (
	keepNothing keep = iota
	keepAll
	keepPrefix
	keepSectors
	keeps
)

// crashWithin has the disk of a crash remembered before the nth step of a flush or a
// compaction from now on.
func (d *disk) crashWithin(n int) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.mu.imageAfter = n
}

// crashedWithin ends what crashWithin began and reports whether there was such a crash.
func (d *disk) crashedWithin() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.mu.imageAfter = 0
	return d.mu.image != nil
}

// changes is called before each change that a flush or a compaction makes durable.
func (d *disk) changes() {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.mu.imageAfter > 0 {
		if d.mu.imageAfter--; d.mu.imageAfter == 0 {
			d.mu.image = d.mem.CrashClone(vfs.CrashCloneCfg{})
		}
	}
}

// crashed returns what a crash leaves of the disk, and how many bytes of the log it
// keeps that were not synced. flush has the engine write the whole of its log. Once the
// engine is closed, the disk becomes that with restore.
func (d *disk) crashed(rng *rand.Rand, flush func() error) (image *vfs.MemFS, kept int, err error) {
	how, chance := keep(rng.IntN(int(keeps))), rng.Uint64()
	d.mu.Lock()
	image = d.mu.image
	d.mu.Unlock()
	if image != nil {
		return image, 0, nil
	}
	image = d.mem.CrashClone(vfs.CrashCloneCfg{})
	if d.lies.Load() {
		// What else a lying disk may keep the engine finds damaged by itself.
		return image, 0, nil
	}
	own := rand.New(rand.NewPCG(chance, 0))
	if own.IntN(2) == 0 {
		// Before flush, which notes more than was synced at the crash.
		if err := d.keepNotes(image); err != nil {
			return nil, 0, err
		}
	}
	kept, err = d.keepSome(image, how, own, flush)
	return image, kept, err
}

// keepNotes gives the image the notes of how far the logs are synced as they are; else
// they are as old as their own last sync.
func (d *disk) keepNotes(image *vfs.MemFS) error {
	d.mu.Lock()
	name := d.mu.notes
	d.mu.Unlock()
	if name == "" {
		return nil
	}
	data, err := readAll(d.mem, name)
	if err != nil {
		return err
	}
	f, err := image.OpenReadWrite(name, vfs.WriteCategoryUnspecified)
	if err != nil {
		return err
	}
	_, err = f.WriteAt(data, 0)
	return errors.Join(err, f.Sync(), f.Close())
}

func (d *disk) restore(image *vfs.MemFS) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.syncs.Add(1)
	d.mem, d.mu.image, d.mu.log, d.mu.notes, d.mu.imageAfter = image, nil, nil, "", 0
}

// keepSome gives the image some of what was written to the log and not synced.
func (d *disk) keepSome(image *vfs.MemFS, how keep, rng *rand.Rand, flush func() error) (kept int, err error) {
	d.mu.Lock()
	log := d.mu.log
	d.mu.Unlock()
	if log == nil {
		return 0, nil
	}
	from, _ := log.lengths()
	if err := flush(); err != nil {
		return 0, fmt.Errorf("write the log to its end: %w", err)
	}
	_, to := log.lengths()
	data, err := readAll(d.mem, log.name)
	if err != nil {
		return 0, err
	}
	f, err := image.OpenReadWrite(log.name, vfs.WriteCategoryUnspecified)
	if errors.Is(err, os.ErrNotExist) {
		return 0, nil
	}
	if err != nil {
		return 0, err
	}
	write := func(from, to int) {
		kept += to - from
		_, werr := f.WriteAt(data[from:to], int64(from))
		err = errors.Join(err, werr)
	}
	switch {
	case how == keepAll && to > from:
		write(from, to)
	case how == keepPrefix && to > from:
		write(from, from+rng.IntN(to-from))
	case how == keepSectors:
		for at := from; at < to; {
			end := min(to, at/sector*sector+sector)
			if rng.IntN(2) == 0 {
				write(at, end)
			}
			at = end
		}
	}
	return kept, errors.Join(err, f.Sync(), f.Close())
}

func readAll(fs vfs.FS, name string) ([]byte, error) {
	f, err := fs.Open(name)
	if err != nil {
		return nil, err
	}
	data, err := io.ReadAll(f)
	return data, errors.Join(err, f.Close())
}

// fs is the disk as the engine sees it.
func (d *disk) fs() vfs.FS { return diskFS{d.mem, d} }

type diskFS struct {
	vfs.FS
	d *disk
}

// GetDiskUsage is what nodes report to the planner. The fault of a full disk shows only in the store.
func (fs diskFS) GetDiskUsage(string) (vfs.DiskUsage, error) {
	if fs.d.tight.Load() {
		return vfs.DiskUsage{AvailBytes: diskspace.Reserve / 4, TotalBytes: 1 << 40}, nil
	}
	return vfs.DiskUsage{AvailBytes: 1 << 40, TotalBytes: 1 << 40}, nil
}

func (fs diskFS) Create(name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	if !isLog(name) {
		fs.d.changes()
	}
	if strings.HasSuffix(name, ".blob") {
		fs.d.blobFiles.Add(1)
	}
	f, err := fs.FS.Create(name, c)
	return fs.wrap(f, name, err)
}

func (fs diskFS) ReuseForWrite(oldname, newname string, c vfs.DiskWriteCategory) (vfs.File, error) {
	f, err := fs.FS.ReuseForWrite(oldname, newname, c)
	return fs.wrap(f, newname, err)
}

func (fs diskFS) OpenReadWrite(name string, c vfs.DiskWriteCategory, opts ...vfs.OpenOption) (vfs.File, error) {
	f, err := fs.FS.OpenReadWrite(name, c, opts...)
	if err == nil && fs.PathBase(name) == "SYNCED" {
		fs.d.mu.Lock()
		defer fs.d.mu.Unlock()
		fs.d.mu.notes = name
	}
	return f, err
}

func (fs diskFS) Rename(oldname, newname string) error {
	fs.d.changes()
	return fs.FS.Rename(oldname, newname)
}

func (fs diskFS) OpenDir(name string) (vfs.File, error) {
	f, err := fs.FS.OpenDir(name)
	if err != nil {
		return nil, err
	}
	return countedFile{f, fs.d}, nil
}

func (fs diskFS) wrap(f vfs.File, name string, err error) (vfs.File, error) {
	if err != nil {
		return nil, err
	}
	if !isLog(name) {
		return countedFile{f, fs.d}, nil
	}
	log := &logFile{File: f, name: name, d: fs.d}
	fs.d.mu.Lock()
	defer fs.d.mu.Unlock()
	fs.d.mu.log = log
	return log, nil
}

func isLog(name string) bool { return strings.HasSuffix(name, ".log") }

// countedFile is any file but a log.
type countedFile struct {
	vfs.File
	d *disk
}

func (f countedFile) Sync() error {
	f.d.changes()
	return f.File.Sync()
}

func (f countedFile) SyncData() error {
	f.d.changes()
	return f.File.SyncData()
}

// logFile is one of the engine's logs, which is written from its beginning to its
// end. With the planted lie it says that it is synced and is not; directories tell
// the truth, else there would be no file at all.
type logFile struct {
	vfs.File
	name string
	d    *disk
	// memTableBytes is guarded by the disk's lock (fill).
	memTableBytes int
	mu            struct {
		sync.Mutex
		written, synced int
	}
}

func (f *logFile) Write(p []byte) (int, error) {
	n, err := f.File.Write(p)
	f.mu.Lock()
	defer f.mu.Unlock()
	f.mu.written += n
	return n, err
}

func (f *logFile) Sync() error { return f.sync(f.File.Sync) }

func (f *logFile) SyncData() error { return f.sync(f.File.SyncData) }

func (f *logFile) SyncTo(int64) (fullSync bool, err error) { return true, f.Sync() }

func (f *logFile) sync(sync func() error) error {
	if f.d.lies.Load() {
		return nil
	}
	_, written := f.lengths()
	if err := sync(); err != nil {
		return err
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.mu.synced = written
	f.d.syncs.Add(1)
	return nil
}

// lengths returns how much is synced, and how much written.
func (f *logFile) lengths() (synced, written int) {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.mu.synced, f.mu.written
}
