package load

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/hawser-kv/hawser/follow/ingest"
	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/internal/scratch"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

func TestRandomHistories(t *testing.T) {
	space := scratch.Space{Dir: t.TempDir()}
	for seed := range uint64(100) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			r, s, f := rand.New(rand.NewPCG(seed, 0)), newSource(), newFollower(t)
			for range 8 {
				for range r.IntN(1 + []int{2, 10, 40}[r.IntN(3)]) {
					s.step(r)
				}
				if f.until == 0 && r.IntN(3) == 0 {
					f.follow(s, f.revision+r.Int64N(s.revision-f.revision+1))
				}
				opts := Options{Space: space, SortBytes: []int{0, 300}[r.IntN(2)], BatchBytes: []int{0, 1, 1000}[r.IntN(3)]}
				snapshot := s.snapshot([]int64{s.compacted, r.Int64N(s.revision)}[r.IntN(2)], r.IntN(4) > 0)
				if s.repeatedPut {
					snapshot.Lineage = Accepted
				}
				if r.IntN(2) == 0 {
					f.failAt = f.changes + 1 + r.IntN(12)
				}
				err := f.load(snapshot, opts)
				if f.failAt = 0; errors.Is(err, errInterrupted) {
					continue
				}
				must(t, err)
				f.check(s, s.compacted+1)
			}
		})
	}
}

func TestWatchFromTheCompactedRevisionSeesItsChanges(t *testing.T) {
	for _, applied := range []int64{1, 2, 4, 5} {
		s, f := newSource(), newFollower(t)
		for _, key := range []string{"a", "b", "b", "c"} {
			s.set(key, "old")
		}
		s.txn(func() { s.deleteKey("a"); s.put("c", "new", 0); s.deleteKey("b"); s.put("d", "new", 0) })
		s.compacted = s.revision
		f.follow(s, applied)
		must(t, f.load(s.current(), Options{}))
		f.check(s, s.compacted)
	}
}

func TestInventedChangesAreSpreadOverRevisions(t *testing.T) {
	const keys = 3 * spreadKeys
	s, f := newSource(), newFollower(t)
	fill := func(prefix string) {
		for i := 0; i < keys; i += 128 {
			s.txn(func() {
				for j := range 128 {
					s.put(fmt.Sprint(prefix, i+j), "", 0)
				}
			})
		}
	}
	fill("gone")
	f.follow(s, s.revision)
	s.txn(func() { s.delete(func(mvcc.Version) bool { return true }) })
	for range 5 {
		s.set("a", "")
	}
	s.compacted = s.revision
	must(t, f.load(s.current(), Options{BatchBytes: 100 << 10}))
	if f.check(s, s.compacted); f.largest > spreadKeys+1 {
		t.Errorf("a revision has %d changes", f.largest)
	}
}

// Each case makes two histories that begin alike.
func TestCopyThatIsNoPrefixIsLeftUnchanged(t *testing.T) {
	remove := func(key string) func(*source) { return func(s *source) { s.txn(func() { s.deleteKey(key) }) } }
	put := func(key, value string, lease int64) func(*source) {
		return func(s *source) { s.txn(func() { s.put(key, value, lease) }) }
	}
	idle := func(s *source) { s.revision++ }
	for name, c := range map[string]struct {
		here, there func(*source)
		// needsHistory: once the source has compacted, the key looks like one that it deleted.
		needsHistory bool
	}{
		"another value":    {here: put("k", "1", 0), there: put("k", "2", 0)},
		"another lease":    {here: put("k", "1", 1), there: put("k", "1", 2)},
		"changed here":     {here: put("k", "1", 0), there: idle},
		"changed there":    {here: idle, there: put("k", "1", 0)},
		"deleted here":     {here: remove("k"), there: idle},
		"created there":    {here: idle, there: put("z", "1", 0)},
		"created again":    {here: func(s *source) { s.txn(func() { s.deleteKey("k"); s.put("k", "0", 0) }) }, there: idle},
		"deleted there":    {here: idle, there: remove("k"), needsHistory: true},
		"created here":     {here: put("z", "1", 0), there: idle, needsHistory: true},
		"created here too": {here: put("z", "1", 0), there: func(s *source) { idle(s); s.set("z", "1") }, needsHistory: true},
	} {
		for _, compacts := range []bool{false, true} {
			if compacts && c.needsHistory {
				continue
			}
			ours, f := newSource(), newFollower(t)
			ours.set("k", "0")
			theirs := ours.clone()
			c.here(ours)
			c.there(theirs)
			f.follow(ours, ours.revision)
			if theirs.set("later", ""); compacts {
				theirs.compacted = theirs.revision
			}
			snapshot, changes := theirs.current(), f.changes
			snapshot.Auth.State = &placementpb.AuthSnapshot{}
			if err := f.load(snapshot, Options{}); !errors.Is(err, ingest.ErrDiverged) || errors.Is(err, ErrLostWrites) || f.changes != changes {
				t.Errorf("%s, compacted %t: %v after %d changes", name, compacts, err, f.changes-changes)
			}
		}
	}
}

// Each case loses a write in a way that leaves no contradiction in the compacted source.
func TestARestoredSourceReplacesNoKeyWithoutConsent(t *testing.T) {
	for name, c := range map[string]struct {
		lost, later []string
		// provable means that the versions alone show the restore.
		provable bool
	}{
		"a new key":                    {lost: []string{"new"}},
		"a key that is created again":  {lost: []string{"new"}, later: []string{"new"}},
		"an update that is overtaken":  {lost: []string{"k"}, later: []string{"k", "k"}},
		"more versions than revisions": {lost: []string{"new", "newer"}, later: []string{"k", "k", "k"}, provable: true},
	} {
		for _, lineage := range []Lineage{Unsuspected, Restored, Accepted} {
			ours, f := newSource(), newFollower(t)
			ours.set("k", "0")
			ours.set("untouched", "")
			theirs := ours.clone()
			for _, key := range c.lost {
				ours.set(key, "lost")
			}
			f.follow(ours, ours.revision)
			if !c.provable {
				theirs.revision += 10
			}
			for _, key := range c.later {
				theirs.set(key, "later")
			}
			theirs.compacted = theirs.revision
			snapshot, changes := theirs.current(), f.changes
			snapshot.Lineage = lineage
			err := f.load(snapshot, Options{})
			if lineage == Accepted || lineage == Unsuspected && !c.provable {
				must(t, err)
				f.check(theirs, theirs.compacted+1)
			} else if loss, ok := errors.AsType[*LossError](err); !ok || loss.Keys < int64(len(c.lost)) || f.changes != changes {
				t.Errorf("%s, lineage %d: %v after %d changes", name, lineage, err, f.changes-changes)
			}
		}
	}
}

func TestFormerSourceFollowsOnlyWithoutLostWrites(t *testing.T) {
	for name, lost := range map[string]func(*source){
		"none":     nil,
		"creation": func(s *source) { s.set("new", "") },
		"update":   func(s *source) { s.set("changed", "lost") },
		"deletion": func(s *source) { s.txn(func() { s.deleteKey("kept") }) },
	} {
		old, f := newSource(), newFollower(t)
		old.set("kept", "")
		old.set("changed", "")
		promoted, skipped := old.clone(), Skipped{After: old.revision, Through: old.revision + 1000}
		promoted.revision = skipped.Through
		promoted.set("changed", "new")
		promoted.set("other", "")
		promoted.set("other", "")
		promoted.compacted = promoted.revision
		if old.revision += 32; lost != nil {
			lost(old)
		}
		f.follow(old, old.revision)
		snapshot, changes := promoted.current(), f.changes
		snapshot.Skipped = skipped
		err := f.load(snapshot, Options{})
		if lost == nil {
			must(t, err)
			f.check(promoted, promoted.compacted)
		} else if !errors.Is(err, ErrLostWrites) || !errors.Is(err, ingest.ErrDiverged) || f.changes != changes {
			t.Errorf("%s: %v after %d changes", name, err, f.changes-changes)
		}
	}
}

func TestOldSnapshotIsRejected(t *testing.T) {
	s, f := newSource(), newFollower(t)
	for range 6 {
		s.set("a", "")
	}
	uncompacted := s.current()
	s.compacted, f.failAt = s.revision, 3
	if err := f.load(s.current(), Options{}); !errors.Is(err, errInterrupted) || f.revision != 2 {
		t.Fatalf("%v at revision %d", err, f.revision)
	}
	if err := f.load(uncompacted, Options{}); !errors.Is(err, ErrOldSnapshot) {
		t.Errorf("with the history that the placeholder replaces: %v", err)
	}
	s.set("a", "")
	must(t, f.load(s.current(), Options{}))
	if err := f.load(uncompacted, Options{}); !errors.Is(err, ErrOldSnapshot) {
		t.Errorf("at a lower revision: %v", err)
	}
}

func largeSource() *source {
	s := newSource()
	for i := range 600 {
		s.set(fmt.Sprint(i%200), strings.Repeat("v", 8<<10))
	}
	s.compacted = 300
	return s
}

func TestSortWithoutSpaceChangesNothing(t *testing.T) {
	f, space := newFollower(t), scratch.Space{Dir: t.TempDir(), Free: func() (uint64, error) { return 0, nil }}
	if err := f.load(largeSource().current(), Options{Space: space, SortBytes: 1000}); !errors.Is(err, scratch.ErrNoSpace) || f.changes != 0 {
		t.Errorf("%v after %d changes", err, f.changes)
	}
}

func TestLoadStopsWithItsTask(t *testing.T) {
	f := newFollower(t)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	background.Run(ctx, func(task *background.Task) {
		task.Group().Stop()
		if err := Load(task, f, largeSource().current(), Options{Progress: unreported}); !errors.Is(err, context.Canceled) || f.changes != 0 {
			t.Errorf("%v after %d changes", err, f.changes)
		}
	})
}

func TestProgressOfAStream(t *testing.T) {
	s, f := largeSource(), newFollower(t)
	var reports []Progress
	opts := Options{Space: scratch.Space{Dir: t.TempDir()}, SortBytes: 4 << 10, Progress: func(p Progress) { reports = append(reports, p) }}
	snapshot, err := Receive(t.Context(), stream(encode(t, s.current())), opts)
	must(t, err)
	must(t, errors.Join(f.load(snapshot, opts), snapshot.Close()))
	if f.revision != s.revision || f.compacted != s.compacted {
		t.Errorf("revision %d, compacted %d", f.revision, f.compacted)
	}
	var stages []Stage
	for i, p := range reports {
		last := i == len(reports)-1 || reports[i+1].Stage != p.Stage
		if p.Done > p.Total || last && (p.Done != p.Total || p.Done == 0) || !last && reports[i+1].Done < p.Done {
			t.Errorf("report %d of %v", i, reports)
		}
		if last {
			stages = append(stages, p.Stage)
		}
	}
	if !slices.Equal(stages, []Stage{Downloading, Verifying, Reading, Comparing, Applying}) || len(reports) <= 2*len(stages) {
		t.Errorf("got %v", reports)
	}
	if left, err := os.ReadDir(opts.Space.Dir); err != nil || len(left) > 0 {
		t.Errorf("files: %v, %v", left, err)
	}
}
