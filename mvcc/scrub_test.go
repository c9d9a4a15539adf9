package mvcc

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/internal/durable"
	"github.com/hawser-kv/hawser/mvcc/counts"
)

// scrubSpan scrubs a span, and returns the number of differences.
func scrubSpan(s *Store, start, end []byte, complete int64) (found int, err error) {
	for more := true; more && err == nil; more = start != nil {
		var n int
		start, n, err = s.Scrubber.Step(start, end, complete, noPause)
		found += n
	}
	return found, err
}

// scrubAll scrubs a store that has one range.
func scrubAll(t testing.TB, s *Store, complete int64) int {
	t.Helper()
	inSpan, err := scrubSpan(s, nil, nil, complete)
	shared, sharedErr := s.Scrubber.Shared(func([]byte) int64 { return complete }, noPause)
	if err := errors.Join(err, sharedErr); err != nil {
		t.Fatal(err)
	}
	return inSpan + shared
}

const (
	derivedKeys  = 100
	derivedLease = 7
)

// derivedStore has every kind of derived state, and records its mismatches.
type derivedStore struct {
	*history
	host       Host
	opts       Options
	mismatches []Mismatch
}

func derivedKey(i int) []byte { return fmt.Appendf(nil, "k%03d", i) }

func newDerivedStore(t *testing.T) *derivedStore {
	d := &derivedStore{host: NoHost}
	d.host.OnMismatch = func(m Mismatch) { d.mismatches = append(d.mismatches, m) }
	d.opts = Options{
		Counts: counts.Options{RunKeys: 16}, RecentBytes: 4 << 20,
		// Its tests plant damage, and expect the mismatches.
		DamagedForTesting: true,
	}
	db, s := openSeparatingStore(t, vfs.NewMem(), d.host, d.opts)
	d.history = &history{t: t, s: s, rev: 1, env: Env{Compacted: -1, Current: 1}}
	t.Cleanup(func() { d.must(db.Close()) })
	for i := range 2 * derivedKeys {
		d.do(&Request{Put: &pb.PutRequest{Key: derivedKey(i % derivedKeys), Value: make([]byte, LargeRowBytes), Lease: derivedLease}})
	}
	return d
}

func (d *derivedStore) must(errs ...error) {
	d.t.Helper()
	if err := errors.Join(errs...); err != nil {
		d.t.Fatal(err)
	}
}

func (d *derivedStore) damage(kind MismatchKind, key, variant int) {
	d.t.Helper()
	if ok, err := d.s.damage(kind, derivedKey(key), variant); !ok || err != nil {
		d.t.Fatalf("%s of key %d is not damaged: %v", kind, key, err)
	}
}

func (d *derivedStore) reopen() {
	d.t.Helper()
	var err error
	d.s, err = Open(d.s.db, d.host, d.opts)
	d.must(err)
}

// answers returns the results of reads that depend on derived state.
func (d *derivedStore) answers() string {
	var out strings.Builder
	for i := range derivedKeys {
		kv, err := d.s.Latest().Get(derivedKey(i))
		d.must(err)
		page := d.list(&pb.RangeRequest{Key: derivedKey(i), RangeEnd: []byte{0}, KeysOnly: true, Limit: 1})
		fmt.Fprintln(&out, kv.GetVersion(), page.Count, show(page.Kvs...))
	}
	leased, _, err := LeaseKeys(d.s.Latest(), derivedLease, nil, nil, 0)
	d.must(err, d.s.PickEventsOf([]Access{{}}, 0, d.rev, NoPrevious, func(row EventRow) (want, more bool) {
		fmt.Fprintln(&out, row)
		return false, true
	}, nil))
	return fmt.Sprint(out.String(), leased)
}

func (d *derivedStore) wantMismatch(kind MismatchKind) {
	d.t.Helper()
	if len(d.mismatches) == 0 || slices.ContainsFunc(d.mismatches, func(m Mismatch) bool { return m.Kind != kind }) {
		d.t.Fatalf("mismatches %+v, want only those of %s", d.mismatches, kind)
	}
}

func (d *derivedStore) compactAll() (garbage int64) {
	err := d.s.SetForgotten(d.rev)
	for done := false; !done && err == nil; {
		done, err = d.s.CompactStep(1)
	}
	garbage, garbageErr := d.s.Garbage()
	d.must(err, garbageErr)
	return garbage
}

func TestScrubRepairsEachKindOfDerivedState(t *testing.T) {
	for kind, variants := range map[MismatchKind]int{MismatchCounts: 5, MismatchEvents: 4, MismatchLeases: 1, MismatchHeads: 2, MismatchRecent: 1} {
		for variant := range variants {
			t.Run(fmt.Sprint(kind, "/", variant), func(t *testing.T) {
				d := newDerivedStore(t)
				before := d.answers()
				d.damage(kind, 40, variant)
				if first, second := scrubAll(t, d.s, d.rev), scrubAll(t, d.s, d.rev); first != 1 || second != 0 {
					t.Errorf("two scrubs found %d and %d differences, want 1 and 0", first, second)
				}
				d.wantMismatch(kind)
				want(t, "after the scrub", d.answers(), before)
				d.reopen()
				want(t, "after a restart", d.answers(), before)
				if garbage, live := d.compactAll(), len(d.list(&pb.RangeRequest{Key: []byte{0}, RangeEnd: []byte{0}}).Kvs); garbage != 0 || live != derivedKeys {
					t.Errorf("a compaction left %d old versions and %d keys", garbage, live)
				}
			})
		}
	}
}

func TestScrubLeadsCompactionToGarbageThatItMissed(t *testing.T) {
	d := newDerivedStore(t)
	d.damage(MismatchEvents, 40, 0)
	if n := d.compactAll(); n != 1 {
		t.Fatalf("the missing event left %d versions, want 1", n)
	}
	scrubAll(t, d.s, d.rev)
	if n := d.compactAll(); n != 0 {
		t.Errorf("%d old versions remain", n)
	}
}

// A wrong row does no harm until a start loads it. The start or the scrub then finds it.
func TestWrongStoredCountsAreRebuilt(t *testing.T) {
	for name, damage := range map[string]func(db *pebble.DB, start, count []byte) error{
		"malformed start": func(db *pebble.DB, start, _ []byte) error { return db.Set(start, []byte("?"), nil) },
		"malformed count": func(db *pebble.DB, _, count []byte) error { return db.Set(count, []byte("?"), nil) },
		"missing start":   func(db *pebble.DB, start, _ []byte) error { return db.Delete(start, nil) },
		"wrong count":     func(db *pebble.DB, _, count []byte) error { return db.Set(count, []byte{2, 5, 99, 1}, nil) },
	} {
		t.Run(name, func(t *testing.T) {
			d := newDerivedStore(t)
			before := d.answers()
			last := func(name string) (key []byte) {
				d.must(walkRows(d.s.db, durable.MVCCMeta(name), durable.MVCCMeta(name+"\xff"), nil, func(k, _ []byte) error {
					key = append(key[:0], k...)
					return nil
				}))
				return key
			}
			d.must(d.s.Close(), damage(d.s.db, last("runs.s"), last("runs.c")))
			d.reopen()
			scrubAll(t, d.s, d.rev)
			d.wantMismatch(MismatchCounts)
			d.mismatches = nil
			d.reopen()
			want(t, "answers", d.answers(), before)
			if scrubAll(t, d.s, d.rev); len(d.mismatches) > 0 {
				t.Errorf("the next start found %+v", d.mismatches)
			}
		})
	}
}

// Reads are exact from the moment that a write or a split contradicts the counts.
func TestContradictedCountsAreDistrusted(t *testing.T) {
	for name, contradict := range map[string]func(*derivedStore) (live int64){
		"delete": func(d *derivedStore) int64 {
			d.damage(MismatchCounts, 40, 2)
			d.delete("k040", "")
			return derivedKeys - 1
		},
		"split": func(d *derivedStore) int64 {
			d.damage(MismatchCounts, 40, 0)
			d.must(d.s.EnsureBoundary(derivedKey(40)))
			return derivedKeys
		},
	} {
		for cure, heal := range map[string]func(*derivedStore){
			"scrub":   func(d *derivedStore) { scrubAll(d.t, d.s, d.rev) },
			"restart": func(d *derivedStore) { d.must(d.s.Close()); d.reopen() },
		} {
			t.Run(name+"/"+cure, func(t *testing.T) {
				d := newDerivedStore(t)
				live := contradict(d)
				d.wantMismatch(MismatchCounts)
				if n, spans := liveKeys(t, d.s, nil, nil), d.s.Scrubber.Distrusted(); n != live || len(spans) == 0 {
					t.Errorf("counted %d of %d keys, with distrusted spans %v", n, live, spans)
				}
				heal(d)
				if n, spans := liveKeys(t, d.s, nil, nil), d.s.Scrubber.Distrusted(); n != live || len(spans) > 0 {
					t.Errorf("afterwards counted %d of %d keys, with distrusted spans %v", n, live, spans)
				}
			})
		}
	}
}

func TestRebuildKeepsUncommittedChanges(t *testing.T) {
	d := newDerivedStore(t)
	d.damage(MismatchCounts, 40, 2)
	d.delete("k040", "")
	b := d.s.db.NewBatch()
	d.must(d.s.Apply(b, d.rev+1, []Effect{{Key: derivedKey(41), Tombstone: true}, {Key: derivedKey(42), Sub: 1, Tombstone: true}}))
	scrubAll(t, d.s, d.rev)
	d.must(b.Commit(pebble.NoSync))
	if n, again := liveKeys(t, d.s, nil, nil), scrubAll(t, d.s, d.rev+1); n != derivedKeys-3 || again != 0 {
		t.Errorf("counted %d of %d keys, and the next scrub found %d differences", n, derivedKeys-3, again)
	}
}

func TestScrubLeavesNoCountsFromAWrongHeadRow(t *testing.T) {
	d := newDerivedStore(t)
	wrong := appendHeadValue(nil, version{createRevision: 2, version: 2}, Place{Revision: d.rev})
	d.must(d.s.db.Set(appendHeadKey(nil, derivedKey(derivedKeys-1)), wrong, nil))
	if first, second := scrubAll(t, d.s, d.rev), scrubAll(t, d.s, d.rev); first == 0 || second != 0 {
		t.Errorf("two scrubs found %d and %d differences", first, second)
	}
}

func TestScrubInPartsLeavesNoCountsFromAWrongHeadRow(t *testing.T) {
	d, last := newDerivedStore(t), derivedKey(derivedKeys-1)
	d.must(d.s.db.Set(appendHeadKey(nil, last), appendHeadValue(nil, version{createRevision: 2, version: 2}, Place{Revision: d.rev}), nil))
	for _, part := range [][2][]byte{{derivedKey(derivedKeys - 2), last}, {last, nil}} {
		_, _, err := Scrubber{s: d.s}.Step(part[0], part[1], d.rev, nil)
		d.must(err)
	}
	if found := scrubAll(t, d.s, d.rev); found != 0 {
		t.Errorf("the next scrub found %d differences", found)
	}
}

func TestScrubRepairsAnEventThatCompactionIsAboutToUse(t *testing.T) {
	d := newDerivedStore(t)
	d.put("k100", "v")
	d.damage(MismatchEvents, 100, 1)
	d.put("z", "v")
	d.must(d.s.SetForgotten(d.rev))
	scrubAll(t, d.s, d.rev)
	d.compactAll()
	if kvs := d.list(&pb.RangeRequest{Key: []byte("k100"), RangeEnd: []byte("l")}).Kvs; len(kvs) != 1 {
		t.Error("the compaction removed a live key")
	}
}

func noPause() error { return nil }
