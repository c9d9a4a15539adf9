package stats

import (
	"bytes"
	"cmp"
	"slices"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/tests/support/history"
)

// fixture is a node with a real store and a manual clock.
type fixture struct {
	*mvcc.Store
	t   testing.TB
	db  *pebble.DB
	m   *Monitor
	rev int64
	// versions has the version number of each live key.
	versions map[string]int64

	now    time.Duration
	timers []timer

	ranges  []*rangepb.RangeDescriptor
	policy  *placementpb.Policy
	session uint64
	members int
	// busy has the share of time that each worker spends in rounds.
	busy     []float64
	reported map[uint64]*placementpb.RangeStats
	// sent has the number of ranges in each report.
	sent   []int
	splits []string
	// scanned counts the keys that scans have visited. duringScan runs after each of them.
	scanned    int
	duringScan func()
	// writes counts those of checkpoints, which fail with refusal if it is set.
	writes     int
	refusal    error
	installing bool
}

type timer struct {
	at time.Duration
	f  func()
}

func newFixture(t testing.TB, bucketBytes int64) *fixture {
	db, err := pebble.Open("", mvcc.EngineOptions(vfs.NewMem()))
	must(t, err)
	store, err := mvcc.Open(db, mvcc.NoHost, mvcc.Options{})
	must(t, err)
	t.Cleanup(func() { must(t, db.Close()) })
	f := &fixture{
		Store: store, t: t, db: db, rev: 1, versions: map[string]int64{}, members: 1, busy: []float64{0},
		ranges: []*rangepb.RangeDescriptor{{RangeId: 1, Epoch: 1, Replicas: []*rangepb.Replica{{}}}},
	}
	f.restart(bucketBytes)
	return f
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// restart replaces the monitor as a crash does.
func (f *fixture) restart(bucketBytes int64) {
	f.timers, f.reported = nil, map[uint64]*placementpb.RangeStats{}
	storage := &Storage{
		DB: f.db, MVCC: f.Store,
		Complete:   func(*rangepb.RangeDescriptor) int64 { return f.rev },
		Installing: func() bool { return f.installing },
		Guard: func(write func() error) error {
			if f.refusal != nil {
				return f.refusal
			}
			f.writes++
			return write()
		},
	}
	f.m = New(Config{Storage: storage, Data: f, Node: f, BucketBytes: bucketBytes, Policy: func() *placementpb.Policy { return f.policy }, After: func(d time.Duration, fn func()) func() {
		f.timers = append(f.timers, timer{f.now + d, fn})
		return func() {}
	},
		ReadBytes: func(uint64) int64 { return 0 }, Hurry: func() bool { return false }, Tenants: func() *placementpb.TenantSet { return nil }, Logger: zap.NewNop(),
	})
	f.m.Start()
}

func (f *fixture) pass(d time.Duration) {
	for end := f.now + d; ; {
		slices.SortStableFunc(f.timers, func(a, b timer) int { return cmp.Compare(a.at, b.at) })
		if len(f.timers) == 0 || f.timers[0].at > end {
			f.now = end
			return
		}
		next := f.timers[0]
		f.now, f.timers = next.at, f.timers[1:]
		next.f()
	}
}

// commit writes an effect, and returns the call that tells the monitor.
func (f *fixture) commit(e mvcc.Effect) (tell func()) {
	f.rev++
	b := f.db.NewBatch()
	must(f.t, f.Apply(b, f.rev, []mvcc.Effect{e}))
	must(f.t, cmp.Or(b.Commit(pebble.NoSync), b.Close()))
	events := []mvcc.Event{mvcc.EventOf(e, f.rev)}
	return func() { f.m.Applied(f.ranges[f.indexOf(e.Key)].RangeId, events) }
}

func (f *fixture) putEffect(key string, size int) mvcc.Effect {
	f.versions[key]++
	return mvcc.Effect{Key: []byte(key), Value: make([]byte, size), Version: f.versions[key]}
}

func (f *fixture) put(key string, size int) { f.commit(f.putEffect(key, size))() }

func (f *fixture) delete(key string) {
	if f.versions[key] > 0 {
		delete(f.versions, key)
		f.commit(mvcc.Effect{Key: []byte(key), Tombstone: true})()
	}
}

func (f *fixture) compact() {
	f.put("\xff", 0)
	must(f.t, history.Compact(f.GC, f.rev, 1000, f.Reindexing))
}

// exact measures a span by reading it.
func (f *fixture) exact(span rangepb.Span) (sum int64) {
	must(f.t, f.Store.ScanFootprints(span.Start, span.End, func(_ []byte, p mvcc.Footprint) bool {
		sum += p.Bytes
		return true
	}))
	return sum
}

// checkSizes compares the reports with the store.
func (f *fixture) checkSizes(tolerance float64) {
	f.t.Helper()
	f.m.sizes.verifyTotalsLocked()
	for _, d := range f.ranges {
		got, want := f.reported[d.RangeId], float64(f.exact(d.Span()))
		if got.GetEpoch() != d.Epoch || float64(got.Bytes) < 0.99*want || float64(got.Bytes) > (1+tolerance)*want {
			f.t.Fatalf("range [%q, %q) at epoch %d has %.0f bytes; reported: %v", d.Start, d.End, d.Epoch, want, got)
		}
	}
}

func (f *fixture) indexOf(key []byte) int {
	return slices.IndexFunc(f.ranges, func(d *rangepb.RangeDescriptor) bool { return d.Span().Contains(key) })
}

func (f *fixture) order(byLoad bool) {
	f.m.SplitOrdered(&placementpb.SplitOrder{RangeId: 1, Epoch: f.ranges[0].Epoch, ByLoad: byLoad})
}

func (f *fixture) ScanFootprints(start, end []byte, visit func([]byte, mvcc.Footprint) bool) error {
	return f.Store.ScanFootprints(start, end, func(key []byte, p mvcc.Footprint) bool {
		if f.scanned++; f.duringScan != nil {
			f.duringScan()
		}
		return visit(key, p)
	})
}

func (f *fixture) Replicas(dst []*rangepb.RangeDescriptor) []*rangepb.RangeDescriptor {
	return append(dst, f.ranges...)
}
func (f *fixture) Reads(uint64) int64         { return 0 }
func (f *fixture) Leads(uint64) bool          { return true }
func (f *fixture) WorkerOf(uint64) int        { return 0 }
func (f *fixture) Compaction() uint64         { return f.Removed() }
func (f *fixture) Session() ([2]uint64, bool) { return [2]uint64{1, f.session}, true }

func (f *fixture) Usage() Usage {
	u := Usage{Elapsed: f.now}
	for _, share := range f.busy {
		u.Workers = append(u.Workers, time.Duration(share*float64(f.now)))
	}
	return u
}

func (f *fixture) Report(ranges []*placementpb.RangeStats) {
	f.sent = append(f.sent, len(ranges))
	for _, r := range ranges {
		f.reported[r.RangeId] = r
	}
}

func (f *fixture) Split(key []byte, done func()) func() {
	f.splits = append(f.splits, string(key))
	at := f.indexOf(key)
	if d := f.ranges[at]; !bytes.Equal(d.Start, key) {
		f.ranges = slices.Replace(f.ranges, at, at+1,
			&rangepb.RangeDescriptor{RangeId: d.RangeId, Epoch: d.Epoch + 1, Start: d.Start, End: key},
			&rangepb.RangeDescriptor{RangeId: uint64(len(f.splits) + 1), Epoch: d.Epoch + 1, Start: key, End: d.End})
	}
	done()
	return func() {}
}

func (f *fixture) merge(at int) {
	left, right := f.ranges[at], f.ranges[at+1]
	f.ranges = slices.Replace(f.ranges, at, at+2,
		&rangepb.RangeDescriptor{RangeId: left.RangeId, Epoch: max(left.Epoch, right.Epoch) + 1, Start: left.Start, End: right.End})
}
