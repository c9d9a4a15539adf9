package backup

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"reflect"
	"slices"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/hawser-kv/hawser/internal/scratch"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/placement/auth"
	"github.com/hawser-kv/hawser/placement/planner"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/range/engine"
)

const sharedKeys, sharedValueBytes = 2000, 8000

// sharedSource has keys with values that do not compress, in no order. Each hundredth has one of three leases.
func sharedSource(passes *int) *Source {
	s := &Source{Revision: 2, Compacted: 2, Bytes: sharedKeys * sharedValueBytes, Leases: map[int64]int64{1: 60, 2: 60, 3: 60}, Auth: auth.New()}
	s.Each = func(visit func(*mvcc.Version) error) error {
		*passes++
		random, value := rand.NewChaCha8([32]byte{}), make([]byte, sharedValueBytes)
		for _, i := range rand.New(random).Perm(sharedKeys) {
			_, _ = random.Read(value) // It never fails.
			v := mvcc.Version{Key: fmt.Appendf(nil, "k%04d", i), Value: value, Place: mvcc.Place{Revision: 2, Sub: uint32(i)}, CreateRevision: 2, Number: 1}
			if i%100 == 0 {
				v.Lease = int64(1 + i/700)
			}
			if err := visit(&v); err != nil {
				return err
			}
		}
		return nil
	}
	return s
}

// halves has a member hold the keys below k1000, the others, or both.
func halves(first, second bool) RestoreOptions {
	return RestoreOptions{RangeBytes: 1 << 20, Divide: func(*placementpb.Configuration, []planner.KeyBytes) []Share {
		return []Share{{nil, first}, {[]byte("k1000"), second}}
	}}
}

// loadShare restores a source onto a disk of some size, and returns the version rows that it then has.
func loadShare(t *testing.T, source *Source, opts RestoreOptions, diskBytes int64) (r *Restore, rows []string, err error) {
	t.Helper()
	lower, upper := mvcc.VersionSpan(nil, nil)
	return loadRows(t, source, opts, diskBytes, &pebble.IterOptions{LowerBound: lower, UpperBound: upper})
}

// loadRows is loadShare for the rows within some bounds.
func loadRows(t *testing.T, source *Source, opts RestoreOptions, diskBytes int64, bounds *pebble.IterOptions) (r *Restore, rows []string, err error) {
	t.Helper()
	fs := vfs.NewMem()
	e, err := engine.Open(engine.Standalone(engine.Config{FS: fs, Dir: "data", CacheBytes: 16 << 20, NewIDs: func() (uint64, uint64) { return 1, 1 }}))
	if err != nil {
		t.Fatal(err)
	}
	defer e.Close()
	store, err := mvcc.Open(e.DB, mvcc.NoHost, mvcc.Options{RecentBytes: 1 << 20})
	if err != nil {
		t.Fatal(err)
	}
	defer store.Close()
	space := scratch.Space{Dir: t.TempDir(), Registry: new(scratch.Registry)}
	space.Free = func() (uint64, error) {
		return uint64(max(diskBytes-space.Registry.Bytes()-e.DB.Metrics().Total().TablesSize, 0)), nil
	}
	if r, err = NewSourceRestore(t.Context(), source, space, opts); err != nil {
		return nil, nil, err
	}
	defer r.Close()
	if err := r.Load(t.Context(), fs, e, store); err != nil {
		return nil, nil, err
	}
	it, err := e.DB.NewIter(bounds)
	if err != nil {
		t.Fatal(err)
	}
	for ok := it.First(); ok; ok = it.Next() {
		rows = append(rows, string(it.Key())+string(it.Value()))
	}
	return r, rows, it.Close()
}

func TestSharesOnSmallDisksAddUpToTheWhole(t *testing.T) {
	passes := 0
	whole, want, err := loadShare(t, sharedSource(&passes), halves(true, true), 1<<30)
	if err != nil || passes != 2 || len(want) < sharedKeys {
		t.Fatalf("with enough space: %d rows in %d passes: %v", len(want), passes, err)
	}
	var got []string
	for _, opts := range []RestoreOptions{halves(true, false), halves(false, true)} {
		passes = 0
		r, rows, err := loadShare(t, sharedSource(&passes), opts, sharedKeys*sharedValueBytes*8/10)
		if err != nil || passes < 3 || passes > 5 {
			t.Fatalf("%d passes: %v", passes, err)
		}
		if r.Fingerprint != whole.Fingerprint || r.Keys != sharedKeys || !reflect.DeepEqual(r.Meta.Leases, whole.Meta.Leases) || !slices.EqualFunc(r.Boundaries, whole.Boundaries, bytes.Equal) {
			t.Errorf("a member has %d keys, the leases %v and the boundaries %q, want %v and %q", r.Keys, r.Meta.Leases, r.Boundaries, whole.Meta.Leases, whole.Boundaries)
		}
		got = append(got, rows...)
	}
	if !slices.Equal(got, want) {
		t.Errorf("the shares have %d rows, which differ from the %d of the whole", len(got), len(want))
	}
}

func TestShareThatDoesNotFitIsRefusedBeforeAnyWrite(t *testing.T) {
	passes := 0
	// Without its directory, any write fails with another error.
	space := scratch.Space{Dir: os.DevNull, Free: func() (uint64, error) { return sharedKeys * sharedValueBytes * 9 / 10, nil }}
	if _, err := NewSourceRestore(t.Context(), sharedSource(&passes), space, halves(true, true)); !errors.Is(err, scratch.ErrNoSpace) || passes != 1 {
		t.Errorf("after %d passes: %v", passes, err)
	}
}

func TestShareThatFitsOnlyCompressedIsRestored(t *testing.T) {
	passes := 0
	source := sharedSource(&passes)
	each := source.Each
	source.Each = func(visit func(*mvcc.Version) error) error {
		return each(func(v *mvcc.Version) error {
			clear(v.Value[sharedValueBytes/10:])
			return visit(v)
		})
	}
	if r, _, err := loadShare(t, source, halves(true, true), sharedKeys*sharedValueBytes/2); err != nil || r.Keys != sharedKeys {
		t.Error(err)
	}
}

func TestInputThatChangesBetweenPassesIsRefused(t *testing.T) {
	passes := 0
	source := sharedSource(&passes)
	each := source.Each
	source.Each = func(visit func(*mvcc.Version) error) error {
		return each(func(v *mvcc.Version) error {
			v.Value[0] = byte(passes)
			return visit(v)
		})
	}
	if _, _, err := loadShare(t, source, halves(false, true), 1<<30); !errors.Is(err, errInputChanged) {
		t.Error(err)
	}
}

// The keys below "m" have one version each. Those above were written again and again, and half of them then deleted.
func TestSurveyCountsOnlyWhatACompactionKeeps(t *testing.T) {
	const keys, rewrites, budget = 20_000, 5, 256 << 10
	var history []mvcc.Version
	write := func(prefix string, i, valueBytes int) {
		place := mvcc.Place{Revision: int64(len(history) + 2)}
		history = append(history, mvcc.Version{Key: fmt.Appendf(nil, "%s%05d", prefix, i), Value: make([]byte, valueBytes), Tombstone: valueBytes == 0, Place: place})
	}
	for i := range keys {
		write("a", i, 100+10_000*(i%200/199))
	}
	for round := range rewrites + 1 {
		for i := range keys {
			if round < rewrites {
				write("z", i, 500-50*round)
			} else if i%2 == 0 {
				write("z", i, 0)
			}
		}
	}
	byKey := slices.Clone(history)
	slices.Reverse(byKey)
	slices.SortStableFunc(byKey, func(a, b mvcc.Version) int { return bytes.Compare(a.Key, b.Key) })
	for _, floor := range []int64{0, 1 << 40} {
		var want [2]int64
		for i, v := range byKey {
			if isNewest := i == 0 || !bytes.Equal(byKey[i-1].Key, v.Key); floor == 0 || isNewest && !v.Tombstone {
				key, row := v.AppendRow(nil, nil)
				want[v.Key[0]/'m'] += int64(len(key) + len(row))
			}
		}
		for order, versions := range map[string][]mvcc.Version{"revision": history, "key": byKey} {
			s := &survey{kept: newSample(budget), read: newSample(budget)}
			for _, v := range versions {
				key, row := v.AppendRow(nil, nil)
				s.add(&v, key, row, floor)
			}
			var got [2]int64
			for _, row := range s.kept.sorted() {
				got[row.key[0]/'m'] += s.kept.scale(row, row.size)
			}
			if off := max(got[0]-want[0], want[0]-got[0], got[1]-want[1], want[1]-got[1]); off > (want[0]+want[1])/15 || s.kept.memory > budget {
				t.Errorf("floor %d, by %s: %v bytes in a sample of %d, want %v", floor, order, got, s.kept.memory, want)
			}
		}
	}
}
