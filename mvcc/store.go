package mvcc

import (
	"cmp"
	"fmt"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2"

	"github.com/hawser-kv/hawser/internal/durable"
	"github.com/hawser-kv/hawser/internal/invariants"
	"github.com/hawser-kv/hawser/internal/pebblerow"
	"github.com/hawser-kv/hawser/mvcc/counts"
)

// storeFormat is the version of everything this package keeps in the engine as
// a whole; rows have their own (rowFormat). A store of the format before becomes
// one of this when it is opened: it only has fewer kinds of rows.
const (
	storeFormatHeads byte = 5 // keys may have head rows; written with the first one
	storeFormat      byte = 4 // spans may have a gap
	storeFormatFirst byte = 1 // from 2 on, events may name the prior; from 3 on, deletions of spans may be pending
)

var storeFormatKey = durable.MVCCMeta("format")

// Options of a Store. The zero value means the defaults.
type Options struct {
	// Counts are those of the live-key counts.
	Counts counts.Options
	// RecentBytes is the memory for the newest versions of keys that were
	// written or read lately; 0 means DefaultRecentBytes. It is taken as it is
	// needed.
	RecentBytes int64
	// FixedHash makes what stays in that memory the same in every process, for a simulation.
	// Otherwise the hash has a random seed, so that clients cannot choose keys that collide.
	FixedHash bool
	// CompactionWindow is how many events a compaction puts in order at a time,
	// each some 150 bytes of memory; 0 means DefaultCompactionWindow.
	CompactionWindow int
	// DamagedForTesting says that a test damages this store or its peers, so that a build with
	// invariants must not check it.
	DamagedForTesting bool
}

// Host connects a Store to the node that it is part of. All fields are required.
type Host struct {
	// IndexComplete returns the revision up to which no key will get another event, except by a
	// Replacement that has not begun. GC.BeginPass calls it.
	IndexComplete func() int64
	// FiltersExceedCache reports whether the engine cannot cache all Bloom filters.
	FiltersExceedCache func() bool
	// OnMismatch is told of derived state that differs from the versions. It is called from any
	// goroutine, also during Open, and must not call the store.
	OnMismatch func(Mismatch)
}

// NoHost is the Host of a store that no node serves, as during a restore.
var NoHost = Host{
	IndexComplete:      func() int64 { return 0 },
	FiltersExceedCache: func() bool { return false },
	OnMismatch:         func(Mismatch) {},
}

// DefaultCompactionWindow takes about 3 MiB with the keys of Kubernetes, and 10 ms
// of a core to read and put in order.
const DefaultCompactionWindow = 16 << 10

// Store is all MVCC data on one engine: the versions and events of every range
// that has a replica on the node. Reads may come from any goroutine; Apply may
// come from several at a time for different ranges. The engine belongs to the
// caller, who closes it after Close.
type Store struct {
	// CompactionHashes are the hashes taken before the last compactions.
	CompactionHashes CompactionHashes
	// GC removes the garbage of compactions, span by span.
	GC GCStore
	// Scrubber checks and repairs the derived state.
	Scrubber Scrubber

	db *pebble.DB

	reader     reader
	counts     liveCounts
	compaction compaction
	pending    *pendings // deletions of spans that are not written out
	recent     *recent   // versions in memory
	leases     leaseCache
	// replacements counts those that began.
	replacements atomic.Int64
	onMismatch   func(Mismatch)
	// damaged is set by DamageForTesting.
	damaged atomic.Bool
	// plainDebt is how many rows the checks of invariants have read beyond their allowance.
	plainDebt atomic.Int64
}

// Open opens the MVCC data of an engine made with EngineOptions, also a new one. Data
// that a newer release wrote is a *durable.NewerFormatError.
func Open(db *pebble.DB, host Host, opts Options) (*Store, error) {
	opts.RecentBytes = cmp.Or(opts.RecentBytes, DefaultRecentBytes)
	s := &Store{db: db, pending: &pendings{}, recent: newRecent(opts.RecentBytes), onMismatch: host.OnMismatch}
	s.recent.fixed = opts.FixedHash
	s.damaged.Store(opts.DamagedForTesting)
	if invariants.Enabled {
		s.panicOnMismatch()
	}
	s.CompactionHashes.store, s.Scrubber.s = s, s
	s.reader.filtersExceedCache = host.FiltersExceedCache
	s.reader.db, s.reader.pending, s.reader.recent = db, s.pending, s.recent
	s.counts.reader = &s.reader
	s.compaction.reader, s.compaction.counts, s.GC = &s.reader, &s.counts, &s.compaction
	s.leases.s = s
	s.compaction.indexComplete = host.IndexComplete
	s.compaction.done.Store(&Thresholds{})
	s.compaction.windowEvents = cmp.Or(max(opts.CompactionWindow, 0), DefaultCompactionWindow)
	format, err := s.readFormat()
	if err != nil {
		return nil, err
	}
	if err := CheckIndexComplete(db); err != nil {
		return nil, err
	}
	s.reader.heads.db = db
	s.reader.heads.exist.Store(format >= storeFormatHeads)
	if err := s.reader.loadThresholds(); err != nil {
		return nil, err
	}
	if err := s.reader.lastImport.load(s); err != nil {
		return nil, err
	}
	pending, err := readPending(db)
	if err != nil {
		return nil, err
	}
	s.pending.list.Store(new(newPendingList(pending)))
	if s.recent.known, err = s.lastRevision(); err != nil {
		return nil, err
	}
	if err := s.counts.load(opts.Counts, s.onMismatch); err != nil {
		return nil, err
	}
	if format < storeFormat {
		// Last: what cannot be opened stays as it was.
		if err := s.db.Set(storeFormatKey, []byte{storeFormat}, pebble.Sync); err != nil {
			return nil, fmt.Errorf("mvcc: write the format of the store: %w", err)
		}
	}
	return s, nil
}

// Close makes everything that was committed durable. Everything that was applied is
// committed, and nothing is applied meanwhile or afterwards.
func (s *Store) Close() error {
	err := s.counts.index.Checkpoint()
	if err == nil {
		err = s.db.LogData(nil, pebble.Sync)
	}
	if err != nil {
		return fmt.Errorf("mvcc: store the counts: %w", err)
	}
	return nil
}

// Forgotten returns the revision below which no key can be read. It is zero until a compaction has
// covered all keys. The GC threshold of a span may be higher: see Floor.
func (s *Store) Forgotten() int64 { return s.reader.forgotten.Load() }

// readFormat returns the format of the store, 0 if it is new. Errors:
// *durable.NewerFormatError.
func (s *Store) readFormat() (byte, error) {
	row, err := s.metaRow(storeFormatKey)
	if err != nil || row == nil {
		return 0, err
	}
	switch {
	case len(row) == 1 && row[0] > storeFormatHeads:
		return 0, &durable.NewerFormatError{What: "mvcc store", Format: uint32(row[0]), Known: uint32(storeFormatHeads)}
	case len(row) != 1 || row[0] < storeFormatFirst:
		return 0, fmt.Errorf("%w: store format %x", errCorruptRow, row)
	}
	return row[0], nil
}

// lastRevision returns the largest revision of an event in the engine, or of a
// pending deletion. Events outlive their versions only, so no version is newer.
func (s *Store) lastRevision() (rev int64, err error) {
	lower, upper := EventSpan(0, latestRevision)
	err = s.reader.withCursor(lower, upper, false, func(c *cursor) (err error) {
		if c.it.Last() {
			rev, _, _, err = splitEventKey(c.it.Key())
		}
		return cmp.Or(err, c.it.Error())
	})
	for p := range s.pending.all().each() {
		rev = max(rev, p.rev)
	}
	return rev, err
}

// metaRow returns a copy of a row, nil if there is none.
func (s *Store) metaRow(key []byte) ([]byte, error) {
	row, _, err := pebblerow.Get(s.db, key)
	return row, err
}
