// Package engine opens and closes the one Pebble engine of a node. It has the data directory, Pebble's options,
// blob files, memory, write pressure, integrity checks and the fault that ends the engine. tablefile.go buffers
// the writes of SSTables and blob files.
//
// It must never interpret a row, except the few that prove what was durable. pebble_test.go lists what it relies
// on inside Pebble.
package engine

import (
	"cmp"
	"errors"
	"fmt"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/internal/capacity/monitor"
	"github.com/hawser-kv/hawser/internal/capacity/workbudget"
)

const (
	// DefaultCacheBytes is enough for the index and filter blocks of some ten
	// million keys, and small beside etcd's index of them.
	DefaultCacheBytes = 128 << 20
	// DefaultMemTableBytes: a store that holds little and is written much does not
	// take hundreds of MiB.
	DefaultMemTableBytes = 16 << 20
	// maxMemTables that wait for the disk stop writers.
	maxMemTables = 8
)

// Config says which engine is opened, and how. Only Tune may be nil, and NewIDs if the data exists.
// Standalone fills in what a node provides.
type Config struct {
	// FS is the disk.
	FS vfs.FS
	// Dir is the data directory. It is made if it is missing.
	Dir string
	// NewIDs gives a new data directory its cluster and node id; neither is 0.
	NewIDs func() (clusterID, nodeID uint64)
	// ClusterVersion is the one at which a new data directory begins; 0: the newest.
	ClusterVersion uint32
	// MustExist refuses a directory without data with ErrNoData.
	MustExist bool
	// Discard tells Close whether to remove the data again. It is asked only if Open created it.
	Discard func() bool
	// CacheBytes bounds the memory for blocks of tables that were read, with that of
	// the memtables in it. It is taken as it is needed. 0 means DefaultCacheBytes.
	CacheBytes int64
	// MaxOpenFiles bounds the file descriptors of tables. 0: Pebble's default. Below
	// 74 there is no difference.
	MaxOpenFiles int
	// MemTableBytes is how much of what was written is gathered in memory before it
	// goes to a table, and about the size of a log. The first ones of a start are
	// smaller. More of it means less rewriting in a large store that is written much,
	// and more memory; up to two are there under load, and up to maxMemTables if
	// the disk is slow. 0 means DefaultMemTableBytes.
	MemTableBytes int64
	// MemoryLimit, if positive, is the memory that the process may use. Then a CacheBytes or
	// MemTableBytes of 0 follows from it, from the store and from the load, provided that Tend runs.
	MemoryLimit int64
	// DiskReadBytes returns what the process has read from disks, past the page cache. The cache grows
	// only by such reads. If it does not know, every miss counts as one.
	DiskReadBytes func() (bytes int64, known bool)
	// Cores is how many the process may use, which bounds the concurrent LSM compactions. 0 means two.
	Cores int
	// Background says how long flushes, LSM compactions and scans rest.
	Background *workbudget.Budget
	// NoSync never waits for the disk (--unsafe-no-fsync): a power failure loses
	// what was acknowledged, and may damage the rest.
	NoSync bool
	// Stalled is told when the engine begins to make all writers wait, again for
	// each further reason, and when it ends.
	Stalled func(bool)
	// Simulated is for a caller with a clock of its own: Pebble's goroutines do not wake Tend, and
	// flushes and LSM compactions never rest.
	Simulated bool
	// Tune changes the options before the engine is opened, for tests. May be nil.
	Tune   func(*pebble.Options)
	Logger *zap.Logger

	// abort is halter.abort, for tests.
	abort func(error)
}

// KeepData is the Config.Discard of an engine whose data always stays.
func KeepData() bool { return false }

// Standalone returns c for an engine that no node serves, as during a restore. That logs nothing, keeps
// its data, and has a budget of its own for background work.
func Standalone(c Config) Config {
	c.Logger, c.Stalled, c.Discard = zap.NewNop(), func(bool) {}, KeepData
	c.DiskReadBytes = func() (int64, bool) { return 0, false }
	c.Background = workbudget.New(background.Uptime, new(monitor.Monitor), float64(cmp.Or(c.Cores, 2)))
	return c
}

// Engine is the open engine of a data directory, which it keeps locked.
type Engine struct {
	// DB is the engine. Who writes to it does so through Fault.Write, or reports
	// what it finds to Fault.
	DB *pebble.DB
	// Fault is the end of the engine, whoever finds it.
	Fault *Fault
	// Identity says whose the data directory is.
	Identity Identity
	// Options are those that DB was opened with.
	Options *pebble.Options

	// cfg is as Open was given it.
	cfg    Config
	dir    *dataDir
	halter halter
	// clusterVersion is that of the directory.
	clusterVersion atomic.Uint32
	logs           *logFiles
	cuts           cuts
	spare          *spareFS
	pace           *pacer

	scheduler  scheduler
	separation separation
	memory     memory
	cache      *pebble.Cache
	pressure   atomic.Int32
	scans      scans
	idle       atomic.Bool
	// failed is set when a flush or LSM compaction fails, until Tend has seen it.
	failed atomic.Bool
	// filtersExceedCache is set by Tend.
	filtersExceedCache atomic.Bool
	// volumeBytes is the size of the disk, or 0 if it is unknown.
	volumeBytes atomic.Uint64
	// emptyRecordBytes is what syncEmptyRecord has added to the WAL.
	emptyRecordBytes atomic.Uint64
	// releasedAt is WrittenBytes before the last ReleaseMemTables that succeeded.
	releasedAt atomic.Uint64
}

// Open locks a data directory, or makes a new one, checks it and opens its
// engine. The error names what to do where the user can do something; the data is
// untouched then.
func Open(cfg Config) (_ *Engine, err error) {
	newID := func() Identity {
		cluster, node := cfg.NewIDs()
		return Identity{Format: formatFor(cfg.ClusterVersion), ClusterID: cluster, NodeID: node}
	}
	if cfg.MustExist {
		newID = nil
	}
	dir, err := openDataDir(cfg.FS, cfg.Dir, cfg.Logger, newID)
	if err != nil {
		return nil, err
	}
	e := &Engine{Fault: NewFault(), Identity: dir.id, dir: dir, memory: memoryFor(cfg), cfg: cfg}
	_, _ = e.FreeBytes() // It notes the volume's size. One that is unknown counts as large.
	if cfg.MemTableBytes == 0 {
		e.memory.memTable = fitMemTable(e.memory.memTable, e.ReserveBytes())
	}
	cfg.CacheBytes, cfg.MemTableBytes = e.memory.cache, e.memory.memTable
	e.halter.abort = cfg.abort
	e.halter.survived = func(err error) { e.Fault.Set(err) }
	e.cuts.halter, e.cuts.needs = &e.halter, e.cutNeeds
	dir.fs = haltFS{withEngineLock(cfg.FS), &e.halter}
	cfg.FS = e.cuts.watch(dir.fs)
	e.clusterVersion.Store(versionOf(dir.id.Format))
	if err := e.Fault.Write(func() error { return e.open(cfg) }); err != nil {
		return nil, errors.Join(err, e.Close())
	}
	return e, nil
}

func (e *Engine) open(cfg Config) error {
	opts, err := e.options(cfg)
	if err != nil {
		return err
	}
	e.Options = opts
	// Options keeps no reference to the cache, which ends with the engine.
	opts = opts.Clone()
	e.cache = pebble.NewCache(opts.CacheSize)
	defer e.cache.Unref()
	opts.Cache = e.cache
	opts.Experimental.CompactionScheduler = &e.scheduler
	e.scheduler.held.Store(true)
	db, err := pebble.Open(e.dir.enginePath(), opts)
	if lacksFile(err) {
		err = fmt.Errorf("%w: %w", pebble.ErrCorruption, err)
	}
	if err != nil {
		e.scheduler.Unregister()
		return explain(e.dir.path, "open the engine", err)
	}
	e.DB = db
	e.spare.opened()
	e.pace.opened(db, e.memory.memTable)
	if err := e.dir.checkEngine(db); err != nil {
		return fmt.Errorf("%s: %w", e.dir.path, err)
	}
	if err := e.checkBlobFiles(); err != nil {
		return explain(e.dir.path, "open the engine", err)
	}
	e.separation.opened.Store(true)
	e.scheduler.held.Store(false)
	e.scheduler.fill()
	return nil
}

// IsNew reports whether the engine was never complete: what it lacks is still to be
// written. In any other engine it is damage.
func (e *Engine) IsNew() bool { return e.dir.isNew }

// Complete says, durably, that the engine has what its node must find in it.
func (e *Engine) Complete() error { return e.dir.complete() }

// Poll looks whether a shortage that the engine has met is over, which it logs then.
// Call it every now and then, as with each look for free space.
func (e *Engine) Poll() { e.spare.look() }

// IsShort reports whether the engine met a shortage of the machine that has not ended yet, or
// ended some seconds ago. Safe for concurrent use.
func (e *Engine) IsShort() bool { return e.spare.isShort() }

// Hurry has flushes and merges of tables work without rests until done is called, as
// somebody waits for them.
func (e *Engine) Hurry() (done func()) { return e.pace.hurry() }

// HurryIf has flushes and merges of tables work without rests whenever wanted says so. It must
// not wait for anything.
func (e *Engine) HurryIf(wanted func() bool) { e.pace.wanted.Store(&wanted) }

// SnapshotDir is the place in the data directory for what is received of other nodes.
func (e *Engine) SnapshotDir() string { return e.dir.fs.PathJoin(e.dir.path, snapshotDir) }

// Dir returns the data directory.
func (e *Engine) Dir() string { return e.dir.path }

// ErrNotClosed is returned by Close after a fault that left locks held: what is
// open ends with the process.
var ErrNotClosed = errors.New("the storage engine could not be closed after its failure")

// Close closes the engine, unless its fault left it with locks held, on which
// closing would wait for ever, and unlocks the data directory. See also Config.Discard.
func (e *Engine) Close() error {
	err := e.closeDB()
	if e.logs != nil && e.logs.synced != nil {
		err = errors.Join(err, e.logs.synced.close())
	}
	if e.spare != nil {
		e.spare.close()
	}
	if err == nil && e.dir.created != nil && e.cfg.Discard() {
		err = e.dir.created.undo()
	}
	return errors.Join(err, e.dir.close())
}

func (e *Engine) closeDB() error {
	if e.DB == nil {
		return nil
	}
	defer e.Hurry()()
	if background.Closed(e.Fault.Locked()) {
		return ErrNotClosed
	}
	return Guard(e.DB.Close)
}
