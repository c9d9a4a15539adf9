package load

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/hawser-kv/hawser/follow/ingest"
	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/mvcc/counts"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/tests/support/history"
)

// source is a model of etcd that remembers every version.
type source struct {
	revision, compacted int64
	versions            []mvcc.Version
	live                map[string]mvcc.Version
	leases              map[int64]int64
	sub                 uint32
	// repeatedPut is set once a revision has put a key twice. That looks like a restore.
	repeatedPut bool
}

func newSource() *source {
	return &source{revision: 1, compacted: -1, live: map[string]mvcc.Version{}, leases: map[int64]int64{}}
}

func (s *source) clone() *source {
	c := *s
	c.versions, c.live, c.leases = slices.Clone(s.versions), maps.Clone(s.live), maps.Clone(s.leases)
	return &c
}

// txn makes the puts and deletes of f one revision.
func (s *source) txn(f func()) {
	s.sub = 0
	if f(); s.sub > 0 {
		s.revision++
	}
}

func (s *source) record(v mvcc.Version) mvcc.Version {
	v.Place = mvcc.Place{Revision: s.revision + 1, Sub: s.sub}
	s.versions, s.sub = append(s.versions, v), s.sub+1
	return v
}

func (s *source) put(key, value string, lease int64) {
	old, ok := s.live[key]
	if !ok {
		old.CreateRevision = s.revision + 1
	}
	s.repeatedPut = s.repeatedPut || old.Revision > s.revision
	s.live[key] = s.record(mvcc.Version{Key: []byte(key), Value: []byte(value), CreateRevision: old.CreateRevision, Number: old.Number + 1, Lease: lease})
}

func (s *source) delete(matches func(mvcc.Version) bool) {
	for _, key := range slices.Sorted(maps.Keys(s.live)) {
		if matches(s.live[key]) {
			s.record(mvcc.Version{Key: []byte(key), Tombstone: true})
			delete(s.live, key)
		}
	}
}

func (s *source) deleteKey(key string) {
	s.delete(func(v mvcc.Version) bool { return string(v.Key) == key })
}

func (s *source) set(key, value string) { s.txn(func() { s.put(key, value, 0) }) }

// step makes one random change.
func (s *source) step(r *rand.Rand) {
	key := func() string {
		return []string{"\x00", "a", "a\x00", "ab", "b", "c", "d", "e", "f", "\xff"}[r.IntN(10)]
	}
	lease := r.Int64N(6)
	put := func(key string) {
		s.put(key, fmt.Sprint(r.IntN(1000)), lease*min(s.leases[lease], 1))
	}
	switch n := r.IntN(20); {
	case n < 8:
		s.txn(func() { put(key()) })
	case n < 10:
		s.txn(func() { s.deleteKey(key()) })
	case n < 11:
		from := key()
		s.txn(func() { s.delete(func(v mvcc.Version) bool { return string(v.Key) >= from }) })
	case n < 15: // It may touch a key twice, as nested transactions can.
		s.txn(func() {
			for range 2 + r.IntN(5) {
				if r.IntN(3) == 0 {
					s.deleteKey(key())
				} else {
					put(key())
				}
			}
		})
	case n < 16 && lease != 0:
		s.leases[lease] = 1 + r.Int64N(100)
	case n < 17 && lease != 0:
		s.txn(func() { s.delete(func(v mvcc.Version) bool { return v.Lease == lease }) })
		delete(s.leases, lease)
	case n < 18: // Hawser skips revisions at a failover.
		s.revision += r.Int64N(3)
	default:
		s.compacted = max(s.compacted, s.revision-r.Int64N(min(4, s.revision)))
	}
}

// snapshot is as after a compaction that has only passed the revisions up to removed. Old versions of
// etcd also remove the tombstones of the compacted revision.
func (s *source) snapshot(removed int64, keepsLastTombstones bool) *Snapshot {
	newest := map[string]mvcc.Place{}
	for _, v := range s.versions {
		if v.Revision <= s.compacted {
			newest[string(v.Key)] = v.Place
		}
	}
	kept := slices.DeleteFunc(slices.Clone(s.versions), func(v mvcc.Version) bool {
		return v.Revision <= min(removed, s.compacted) &&
			(newest[string(v.Key)] != v.Place || v.Tombstone && (v.Revision < s.compacted || !keepsLastTombstones))
	})
	snapshot := &Snapshot{Revision: s.revision, Compacted: s.compacted, Versions: inMemory(kept)}
	for _, id := range slices.Sorted(maps.Keys(s.leases)) {
		snapshot.Leases = append(snapshot.Leases, ingest.Lease{ID: id, TTL: s.leases[id]})
	}
	return snapshot
}

func (s *source) current() *Snapshot { return s.snapshot(s.compacted, true) }

var errInterrupted = errors.New("interrupted")

// follower implements Writer on a real store, with the checks of ingest.Writer.
type follower struct {
	t     *testing.T
	db    *pebble.DB
	store *mvcc.Store

	revision, compacted, until int64
	flooredTo                  int64
	leases                     map[int64]int64
	auth                       *placementpb.AuthSnapshot
	// partial are the versions of a revision that is not complete yet.
	partial []mvcc.Version
	// changes counts the entries. The one with the number failAt is not committed.
	changes, failAt int
	// largest is the highest number of versions in a revision.
	largest int
	twin    *follower
}

func newFollower(t *testing.T) *follower {
	f := &follower{t: t, revision: 1, compacted: -1, leases: map[int64]int64{}}
	opts := mvcc.EngineOptions(vfs.NewMem())
	opts.Logger = quietLogger{opts.Logger, t}
	var err error
	f.db, err = pebble.Open("", opts)
	must(t, err)
	f.store, err = mvcc.Open(f.db, mvcc.NoHost, mvcc.Options{Counts: counts.Options{RunKeys: 8, StepKeys: 2, PageRuns: 4}, RecentBytes: 1 << 20})
	must(t, err)
	t.Cleanup(func() { must(t, errors.Join(f.store.Close(), f.db.Close())) })
	return f
}

type quietLogger struct {
	pebble.Logger
	t *testing.T
}

func (quietLogger) Infof(string, ...any)                {}
func (l quietLogger) Errorf(format string, args ...any) { l.t.Errorf(format, args...) }
func (l quietLogger) Fatalf(format string, args ...any) { l.t.Fatalf(format, args...) }

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func (f *follower) load(s *Snapshot, opts Options) (err error) {
	if opts.Progress == nil {
		opts.Progress = unreported
	}
	f.partial = nil
	background.Run(f.t.Context(), func(t *background.Task) { err = Load(t, f, s, opts) })
	return err
}

// follow applies the source's own versions up to a revision, as from a watch.
func (f *follower) follow(s *source, through int64) {
	f.t.Helper()
	f.partial = nil
	newer := slices.DeleteFunc(slices.Clone(s.versions), func(v mvcc.Version) bool { return v.Revision <= f.revision || v.Revision > through })
	must(f.t, f.ApplyVersions(nil, newer, through))
}

func (f *follower) commit(change func()) error {
	if f.changes++; f.changes == f.failAt {
		return errInterrupted
	}
	change()
	return nil
}

func (f *follower) Revision() int64 { return f.revision }

func (f *follower) Read(*background.Task) (*placementpb.FollowResult, error) {
	return &placementpb.FollowResult{State: &placementpb.FollowState{IncompleteUntil: f.until, FlooredTo: f.flooredTo}, Revision: f.revision, Compacted: f.compacted}, nil
}

func (f *follower) View(_ *background.Task, _ []mvcc.Access, eval func(mvcc.View) error) error {
	v, err := f.store.View(f.revision)
	if err != nil {
		return err
	}
	defer v.Close()
	return eval(v)
}

// Ingest takes one part at a time.
func (f *follower) Ingest(t *background.Task, in *placementpb.Ingest) error {
	switch {
	case in.Auth != nil:
		return f.commit(func() { f.auth = in.Auth })
	case in.IncompleteUntil != 0:
		return f.commit(func() {
			if f.until = max(f.until, in.IncompleteUntil); in.Floored {
				f.flooredTo = f.until
			}
		})
	case len(in.Floors) > 0: // They remove nothing, so that a test sees every placeholder.
		return f.commit(func() { f.until = 0 })
	}
	return f.Compact(t, in.Compact)
}

func (f *follower) ApplyVersions(_ *background.Task, versions []mvcc.Version, through int64) error {
	f.partial = append(f.partial, versions...)
	for len(f.partial) > 0 && f.partial[0].Revision <= through {
		n := 1
		for n < len(f.partial) && f.partial[n].Revision == f.partial[0].Revision {
			n++
		}
		if err := f.apply(f.partial[:n]); err != nil {
			return err
		}
		f.partial = f.partial[n:]
	}
	if through < f.revision || len(f.partial) > 0 && f.partial[len(f.partial)-1].Revision != through+1 {
		return fmt.Errorf("through %d at revision %d, with %d versions above it", through, f.revision, len(f.partial))
	}
	return f.commit(func() { f.revision = through })
}

// apply applies the versions of one revision.
func (f *follower) apply(versions []mvcc.Version) error {
	revision, heads := versions[0].Revision, map[string]*mvccpb.KeyValue{}
	var effects []mvcc.Effect
	for i, v := range versions {
		old, seen := heads[string(v.Key)]
		if !seen {
			var err error
			if old, err = f.store.Latest().Get(v.Key); err != nil {
				return err
			}
		}
		follows := old != nil && (v.Tombstone || old.CreateRevision == v.CreateRevision && old.Version < v.Number) ||
			old == nil && v.Number == 1 && v.CreateRevision == revision
		if !follows || revision <= f.revision || i > 0 && v.Sub <= versions[i-1].Sub {
			return fmt.Errorf("%+v does not follow %v at revision %d", v, old, f.revision)
		}
		if heads[string(v.Key)] = nil; !v.Tombstone {
			heads[string(v.Key)] = &mvccpb.KeyValue{CreateRevision: v.CreateRevision, Version: v.Number, Lease: v.Lease}
		}
		effects = append(effects, mvcc.Effect{
			Key: v.Key, Value: v.Value, Sub: v.Sub, CreateRevision: v.CreateRevision, Version: v.Number,
			Lease: v.Lease, OldLease: old.GetLease(), Tombstone: v.Tombstone,
		})
	}
	var err error
	interrupted := f.commit(func() {
		b := f.db.NewBatch()
		err = errors.Join(f.store.Apply(b, revision, effects), b.Commit(pebble.NoSync), b.Close())
		f.revision, f.largest = revision, max(f.largest, len(versions))
		for _, v := range versions {
			if v.Lease != 0 && f.leases[v.Lease] == 0 {
				f.leases[v.Lease] = placementpb.UnknownLeaseTTL
			}
		}
	})
	return errors.Join(interrupted, err)
}

func (f *follower) Compact(_ *background.Task, revision int64) error {
	if revision > f.revision {
		return mvcc.ErrFutureRev
	}
	err := f.commit(func() {
		if f.compacted = max(f.compacted, revision); revision >= f.until {
			f.until = 0
		}
	})
	if err == nil && f.compacted > 0 {
		err = history.Compact(f.store.GC, f.compacted, 4096, f.store.Reindexing)
	}
	return err
}

func (f *follower) Leases(*background.Task) (all []ingest.Lease, asOf int64, _ error) {
	for _, id := range slices.Sorted(maps.Keys(f.leases)) {
		all = append(all, ingest.Lease{ID: id, TTL: f.leases[id]})
	}
	return all, f.revision, nil
}

func (f *follower) SetLeases(_ *background.Task, leases []ingest.Lease) error {
	return f.commit(func() {
		for _, l := range leases {
			f.leases[l.ID] = l.TTL
		}
	})
}

func (f *follower) DropLeases(_ *background.Task, ids []int64, _ int64) error {
	return f.commit(func() {
		for _, id := range ids {
			delete(f.leases, id)
		}
	})
}

// observe lists what a client can see, with the events from a revision on.
func (f *follower) observe(eventsFrom int64) []string {
	f.t.Helper()
	seen := []string{fmt.Sprint("revision ", f.revision, " compacted ", f.compacted, " until ", f.until, " leases ", f.leases)}
	for revision := max(f.compacted, 1); revision <= f.revision; revision++ {
		v, err := f.store.View(revision)
		must(f.t, err)
		must(f.t, v.Scan(nil, nil, mvcc.ScanOptions{}, func(kv *mvccpb.KeyValue) (bool, error) {
			seen = append(seen, fmt.Sprint(revision, ": ", describe(kv)))
			return true, nil
		}))
		all, err := v.Count(nil, nil)
		must(f.t, err)
		some, err := v.Count([]byte("ab"), []byte("e"))
		must(f.t, errors.Join(err, v.Close()))
		h := mvcc.NewHasher(0)
		for again := true; again; again = h.EndWalk() {
			must(f.t, f.store.HashVersions(nil, nil, revision, f.compacted, h))
		}
		seen = append(seen, fmt.Sprint(revision, ": count ", all, " and ", some, ", hash ", h.Sum()))
	}
	must(f.t, history.Events(f.store, nil, nil, max(eventsFrom, 1)-1, f.revision, true, func(e mvcc.Event) (bool, error) {
		seen = append(seen, fmt.Sprint("event ", describe(e.Kv), " after ", describe(e.PrevKv)))
		return true, nil
	}))
	return seen
}

func describe(kv *mvccpb.KeyValue) string {
	return fmt.Sprintf("%q=%.20q (%d, %d, %d, %d)", kv.GetKey(), kv.GetValue(), kv.GetCreateRevision(), kv.GetModRevision(), kv.GetVersion(), kv.GetLease())
}

// check compares the follower with a store that got every change of the source.
func (f *follower) check(s *source, eventsFrom int64) {
	f.t.Helper()
	if f.twin == nil {
		f.twin = newFollower(f.t)
	}
	twin := f.twin
	twin.follow(s, s.revision)
	must(f.t, twin.Compact(nil, s.compacted))
	twin.leases = maps.Clone(s.leases)
	got, want := append(f.observe(eventsFrom), "the end"), append(twin.observe(eventsFrom), "the end")
	for i := range want {
		if got[i] != want[i] {
			f.t.Fatalf("got %s\nwant %s", got[i], want[i])
		}
	}
}

// inMemory returns Snapshot.Versions for versions in memory, given in any order.
func inMemory(all []mvcc.Version) func(visit func(*mvcc.Version) error) error {
	all = slices.SortedFunc(slices.Values(all), func(a, b mvcc.Version) int { return comparePlaces(a.Place, b.Place) })
	return func(visit func(*mvcc.Version) error) error {
		for _, v := range all {
			if err := visit(&v); err != nil {
				return err
			}
		}
		return nil
	}
}

func comparePlaces(a, b mvcc.Place) int {
	return cmp.Or(cmp.Compare(a.Revision, b.Revision), cmp.Compare(a.Sub, b.Sub))
}
