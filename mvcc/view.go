package mvcc

import (
	"math"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/hawser-kv/hawser/proto/importmark"
)

// latestRevision is the revision of a view of the newest state.
const latestRevision int64 = math.MaxInt64

// View is the state of the keyspace, or of the part a node has, at one moment.
//
// Key-values it hands out belong to the caller for good, but their bytes may be
// shared: they are never modified, neither by the caller nor by the view.
type View interface {
	// Revision is the revision of the view; math.MaxInt64 for the newest state
	// of a leader, whose revision only the sequencer knows.
	Revision() int64
	// Get returns the key-value of a key, nil if the key is not live.
	Get(key []byte) (*mvccpb.KeyValue, error)
	// Head is Get for a caller that needs only the key's numbers.
	Head(key []byte) (Head, error)
	// Batch returns the way to read many keys or spans. A view that wraps another in order to see its
	// reads overrides Batch and Head too.
	Batch() BatchReader
	// Scan visits the live keys of [start, end) in key order until fn
	// returns false or an error; a nil end is the end of the keyspace. fn may
	// use the view.
	Scan(start, end []byte, opt ScanOptions, fn func(*mvccpb.KeyValue) (more bool, err error)) error
	// Count returns the exact number of live keys in [start, end); a nil end is
	// the end of the keyspace. It never walks more than a run of keys at each
	// edge of the span.
	Count(start, end []byte) (int64, error)
	// At returns the state at a revision not above the view's, which lives as
	// long as the view. ErrCompacted if the revision is forgotten.
	At(rev int64) (View, error)
}

// OpenView is a view that holds something of the engine until it is closed.
type OpenView interface {
	View
	// Close releases it. It must not be used afterwards.
	Close() error
}

// ScanOptions say what a scan needs.
type ScanOptions struct {
	// KeysOnly leaves the values nil and does not read them. Lease, versions
	// and revisions are there.
	KeysOnly bool
	// Limit is how many rows the caller may take before it ends the scan, 0 if it does
	// not know. Only what reads ahead looks at it.
	Limit int64
	// Budget, if not nil, is charged for what the scan steps over and ends it
	// with ErrTooWide. Views of a leader's state and of a revision know it.
	Budget *Budget
	// LiveIsFree charges for keys that are dead only: what is live is work that
	// has to be done anyway.
	LiveIsFree bool
	// Pacer, if not nil, is paused before the scan waits for another node.
	Pacer Pacer
	// Plain reads the versions instead of skipping keys by the counts. A scan that decides what is
	// written sets it. For the first million dead keys (plainDeadRuns), it skips only runs that a span
	// deletion or a read has shown to be empty.
	Plain bool
	// Descending visits the last key first.
	Descending bool
	// Select, if not nil, says which rows the caller needs.
	Select *Selection
}

// step charges for a key, before it is known to live.
func (o *ScanOptions) step() error {
	if o.LiveIsFree {
		return nil
	}
	return o.Budget.step()
}

// dead charges for a key that turned out to be dead.
func (o *ScanOptions) dead() error {
	if o.LiveIsFree {
		return o.Budget.step()
	}
	return nil
}

// live charges for what is read of a key.
func (o *ScanOptions) live(kv *mvccpb.KeyValue) {
	if !o.LiveIsFree {
		o.Budget.took(kv)
	}
}

// Head is what a write must know of the key's present version.
type Head struct {
	createRevision int64
	modRevision    int64
	version        int64 // 0: the key is not live
	lease          int64
	// place of the version, if the view knows it: views that make key-values only
	// do not.
	place Place
	// sourceRevision is that of Effect.
	sourceRevision int64
}

// HeadByGet is View.Head for a view that must make the key-value anyway, or that has to see every Get.
func HeadByGet(v View, key []byte) (Head, error) {
	kv, err := v.Get(key)
	return HeadOf(kv), err
}

// head returns the head of a version at a place, which is zero for a tombstone.
func (v *version) head(at Place) Head {
	if v.tombstone {
		return Head{}
	}
	return Head{v.createRevision, at.Revision, v.version, v.lease, at, v.sourceRevision}
}

// HeadOf returns the head of a key-value, which is nil for a key that is not live.
func HeadOf(kv *mvccpb.KeyValue) Head {
	if kv == nil {
		return Head{}
	}
	return Head{createRevision: kv.CreateRevision, modRevision: kv.ModRevision, version: kv.Version, lease: kv.Lease, sourceRevision: importmark.SourceOf(kv)}
}
