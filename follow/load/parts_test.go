package load

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/internal/scratch"
	"github.com/hawser-kv/hawser/mvcc"
)

// streamed returns a snapshot as a Hawser streams it.
func streamed(t *testing.T, whole *Snapshot) *Snapshot {
	var all []mvcc.Version
	must(t, whole.Versions(func(v *mvcc.Version) error {
		all = append(all, *v)
		return nil
	}))
	slices.SortFunc(all, func(a, b mvcc.Version) int {
		return cmp.Or(bytes.Compare(a.Key, b.Key), comparePlaces(b.Place, a.Place))
	})
	s := *whole
	s.Versions, s.Leases = nil, nil
	s.ByKey = func(visit func(*mvcc.Version) error) error {
		for _, v := range all {
			if err := visit(&v); err != nil {
				return err
			}
		}
		s.Leases = whole.Leases
		return nil
	}
	return &s
}

func (f *follower) loadPart(p *Parts, s *Snapshot, opts Options) (complete bool, err error) {
	opts.Progress, f.partial = unreported, nil
	background.Run(f.t.Context(), func(t *background.Task) { complete, err = p.LoadPart(t, f, s, opts) })
	return complete, err
}

// spaceOf always has so many bytes free.
func spaceOf(t *testing.T, free uint64) scratch.Space {
	return scratch.Space{Dir: t.TempDir(), Free: func() (uint64, error) { return free, nil }}
}

func TestPartsLeadToTheSourceWhileItChangesAndCompacts(t *testing.T) {
	space, parts := spaceOf(t, 1500), 0
	for seed := range uint64(60) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			r, s, f := rand.New(rand.NewPCG(seed, 0)), newSource(), newFollower(t)
			for range 3 {
				for range r.IntN(80) {
					s.step(r)
				}
				var p Parts
				for complete := false; !complete; parts++ {
					for range r.IntN(3) {
						s.step(r)
					}
					snapshot := streamed(t, s.current())
					snapshot.Lineage = Accepted // A revision of the model may put a key twice.
					if r.IntN(8) == 0 {
						f.failAt = f.changes + 1 + r.IntN(6)
					}
					var err error
					complete, err = f.loadPart(&p, snapshot, Options{Space: space, SortBytes: 300, BatchBytes: 320})
					if f.failAt = 0; errors.Is(err, errInterrupted) {
						p = Parts{}
					} else {
						must(t, err)
					}
				}
				f.check(s, s.compacted+1)
			}
		})
	}
	if parts < 60*3*3 {
		t.Errorf("180 loads had only %d parts", parts)
	}
}

func TestPartsKeepEachKeysHistoryAboveItsFloor(t *testing.T) {
	space := spaceOf(t, 1500)
	for seed := range uint64(30) {
		r, s, f := rand.New(rand.NewPCG(seed, 0)), newSource(), newFollower(t)
		for range 80 {
			s.step(r)
		}
		inside := 1 + r.Int64N(s.revision)
		outside := 1 + r.Int64N(inside)
		var p Parts
		for complete := false; !complete; {
			var err error
			complete, err = f.loadPart(&p, streamed(t, flooredSnapshot(t, s, inside, outside)), Options{Space: space, SortBytes: 300, BatchBytes: 320})
			must(t, err)
		}
		for revision := outside; revision <= s.revision; revision++ {
			wantStateAt(t, f, s, revision, func(key []byte) bool { return key[0] != 'a' || revision >= inside })
		}
	}
}

// sourceOf has so many KiB in values that compress to about a share of their size.
func sourceOf(kib int, share float64) *source {
	s, noise := newSource(), rand.NewChaCha8([32]byte{})
	for i := range kib / 4 {
		value := make([]byte, 4<<10)
		_, _ = noise.Read(value[:int(share*float64(len(value)))]) // It never fails.
		s.set(fmt.Sprint(i*617%1000, "/", i), string(value))
	}
	return s
}

func TestNoPartExceedsItsScratchSpace(t *testing.T) {
	const free = 1 << 20
	s, f := sourceOf(4<<10, 1), newFollower(t)
	s.compacted = s.revision
	var p Parts
	for parts, complete := 0, false; !complete; parts++ {
		before := f.revision
		var err error
		complete, err = f.loadPart(&p, streamed(t, s.current()), Options{Space: spaceOf(t, free), SortBytes: 64 << 10, BatchBytes: 64 << 10})
		must(t, err)
		if bytes := (f.revision - before) * 4 << 10; bytes > free/2 || parts > 16 {
			t.Fatalf("part %d has %d bytes", parts, bytes)
		}
	}
	if f.revision != s.revision || f.compacted != s.compacted {
		t.Errorf("the copy is at %d and compacted at %d, want %d", f.revision, f.compacted, s.revision)
	}
}

func TestALoadAsksForSpaceBeforeItWrites(t *testing.T) {
	errFull := errors.New("full")
	for _, share := range []float64{1, 0.25} {
		s, f := sourceOf(4<<10, share), newFollower(t)
		opts := Options{Space: spaceOf(t, 1<<30), CheckSpace: func(bytes int64) error {
			if got := float64(bytes) / (4 << 20); got < 0.9*share || got > share+0.1 {
				t.Errorf("data that compresses to %.2f is estimated at %.2f", share, got)
			}
			return errFull
		}}
		_, partErr := f.loadPart(new(Parts), streamed(t, s.current()), opts)
		if err := f.load(s.current(), opts); !errors.Is(err, errFull) || !errors.Is(partErr, errFull) || f.changes > 0 {
			t.Errorf("after %d changes, a load ends with %v, and a part with %v", f.changes, err, partErr)
		}
	}
}

func TestAStreamOutOfOrderChangesNothing(t *testing.T) {
	s, f := newSource(), newFollower(t)
	s.set("b", "")
	s.set("a", "")
	s.compacted = s.revision
	snapshot := s.current()
	snapshot.ByKey = snapshot.Versions
	if _, err := f.loadPart(new(Parts), snapshot, Options{}); !errors.Is(err, errUnordered) || f.changes > 0 {
		t.Errorf("after %d changes: %v", f.changes, err)
	}
}
