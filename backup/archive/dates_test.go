package archive

import (
	"errors"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"
)

// future is a time, in the units of timeOf, that no test's machine has reached.
const future = 10_000_000

type dated = [][2]int64

// findAt returns the revision that a restore by time takes, or 0 if it refuses. A listing and the
// shortcut of Location.Find must agree on it.
func findAt(t *testing.T, bucket string, at int64) (revision int64, err error) {
	t.Helper()
	catalog, err := List(bucket)
	check(t, err)
	var found []int64
	for _, find := range []func(Selector) (*Point, error){catalog.Find, inDirectory(bucket).Find} {
		var p *Point
		if p, err = find(Selector{Time: timeOf(at)}); err == nil {
			found = append(found, p.Revision)
		} else if errors.Is(err, ErrNotCovered) {
			found = append(found, 0)
		} else {
			t.Fatal(err)
		}
	}
	if found[0] != found[1] {
		t.Fatalf("at %d, the listing gives revision %d and the shortcut %d", at, found[0], found[1])
	}
	return found[0], err
}

func TestRestoreByTimeAfterAChangeOfTheClock(t *testing.T) {
	for name, c := range map[string]struct {
		backups []saved
		// want has the revision for each time, and 0 for a refusal.
		want map[int64]int64
	}{
		"a full backup ahead of the present": {
			[]saved{{files: dated{{2, 10}}}, {continues: true, files: dated{{3, future}, {4, 20}}}},
			map[int64]int64{10: 2, 15: 0, 20: 4, 30: 4, future: 4},
		},
		"a full backup ahead, long ago": {
			[]saved{{files: dated{{2, 10}}}, {continues: true, files: dated{{3, 50}, {4, 20}, {5, 60}, {6, 70}}}},
			map[int64]int64{10: 2, 30: 0, 55: 0, 65: 5, 80: 6},
		},
		"an increment ahead of the present": {
			[]saved{{files: dated{{2, 10}, {3, future}, {4, 20}, {5, 30}}}},
			map[int64]int64{15: 0, 25: 4, 35: 5},
		},
		"the last file ahead of the present": {
			[]saved{{files: dated{{2, 10}, {3, 20}, {4, future}}}},
			map[int64]int64{15: 2, 30: 0, future - 1: 0, future: 4},
		},
		"an increment behind": {
			[]saved{{files: dated{{2, 10}, {3, 20}, {4, 30}, {5, 25}}}},
			map[int64]int64{15: 2, 27: 0, 35: 0, future: 5},
		},
		"a full backup behind": {
			[]saved{{files: dated{{2, 10}, {3, 20}}}, {continues: true, files: dated{{4, 1}, {5, 30}}}},
			map[int64]int64{5: 0, 15: 0, 25: 0, 35: 5},
		},
		"a step back between the ends of an older backup": {
			[]saved{{files: dated{{2, 10}, {3, 50}, {4, 11}}}, {continues: true, files: dated{{5, 12}, {6, 13}}}},
			map[int64]int64{20: 0, future: 6},
		},
		"another cluster behind": {
			[]saved{{files: dated{{8, 10}, {9, 20}}}, {cluster: 2, files: dated{{2, 1}}}},
			map[int64]int64{5: 0, 15: 0},
		},
		"a lost directory, whose copy continues behind": {
			[]saved{{files: dated{{2, 10}, {3, 20}, {4, 5}}}, {directory: "new", files: dated{{9, 30}}}},
			map[int64]int64{15: 0},
		},
	} {
		t.Run(name, func(t *testing.T) {
			bucket, _ := fillBucket(t, c.backups)
			for at, want := range c.want {
				got, err := findAt(t, bucket, at)
				if got != want || err != nil && !(strings.Contains(err.Error(), "clock") && strings.Contains(err.Error(), "--revision")) {
					t.Errorf("at %d: revision %d, want %d (%v)", at, got, want, err)
				}
			}
		})
	}
}

// The clock is wrong for a run of files, by more than all files span. The first and the last are right.
func TestRestoreByTimeIsRightOrRefuses(t *testing.T) {
	const files, start, step = 8, 1000, 10
	random, answers := rand.New(rand.NewPCG(5, 6)), 0
	for range 30 {
		from := 1 + random.Int64N(files-2)
		to := from + random.Int64N(files-1-from)
		offset := []int64{0, -500, 500, future}[random.IntN(4)]
		var backups []saved
		for i := range int64(files) {
			if i == 0 || random.IntN(3) == 0 {
				backups = append(backups, saved{continues: true})
			}
			date := start + step*i
			if from <= i && i <= to {
				date += offset
			}
			last := &backups[len(backups)-1]
			last.files = append(last.files, [2]int64{2 + i, date})
		}
		bucket, _ := fillBucket(t, backups)
		for i := range int64(files) {
			got, err := findAt(t, bucket, start+step*i+step/2)
			if got != 2+i && (err == nil || offset == 0) {
				t.Fatalf("%v: after file %d, the restore takes revision %d (%v)", backups, i, got, err)
			}
			if err == nil && offset != 0 {
				answers++
			}
		}
	}
	if answers == 0 {
		t.Error("every restore was refused, so the test shows nothing")
	}
}

func TestNewestAfterAChangeOfTheClock(t *testing.T) {
	for name, c := range map[string]struct {
		backups []saved
		// ambiguous is false if the last backup is clearly the newest.
		ambiguous bool
	}{
		"no write since a backup ahead": {backups: []saved{{files: dated{{5, future}}}, {continues: true, files: dated{{5, 10}}}}},
		"a rollback and a step back":    {backups: []saved{{files: dated{{9, 20}}}, {files: dated{{3, 10}}}}, ambiguous: true},
		"another cluster in between": {backups: []saved{
			{files: dated{{5, 30}}}, {cluster: 2, files: dated{{2, 20}}}, {files: dated{{6, 10}}},
		}, ambiguous: true},
	} {
		t.Run(name, func(t *testing.T) {
			bucket, ids := fillBucket(t, c.backups)
			catalog, err := List(bucket)
			check(t, err)
			if !slices.EqualFunc(catalog.Backups, ids, func(b *Backup, id string) bool { return b.ID == id }) {
				t.Errorf("%q are listed in another order, which ends with %s", ids, catalog.Backups[len(ids)-1].ID)
			}
			want := ids[len(ids)-1]
			if b, err := catalog.Newest(); c.ambiguous != errors.Is(err, ErrNotCovered) || err == nil && b.ID != want {
				t.Errorf("the newest of %q is %v (%v)", ids, b, err)
			}
			if head, err := lock(t, bucket).Head(); err != nil || head.File.Backup != want {
				t.Errorf("a writer does not continue %s (%v)", want, err)
			}
		})
	}
}

func TestPruningAfterAChangeOfTheClock(t *testing.T) {
	const now = 200
	for name, c := range map[string]struct {
		backups []dated
		removed int
	}{
		"a full backup behind":                {[]dated{{{2, 80}, {3, 90}}, {{4, 1}, {5, 200}}}, 0},
		"two full backups behind":             {[]dated{{{2, 150}}, {{3, 1}}, {{4, 2}}}, 0},
		"a step back between the ends":        {[]dated{{{2, 10}, {3, 150}, {4, 20}}, {{5, 30}}}, 0},
		"a right backup after one behind":     {[]dated{{{2, 50}}, {{3, 1}}, {{4, 60}}}, 2},
		"a backup ahead of the present":       {[]dated{{{2, 10}, {3, future}}, {{4, 20}}}, 1},
		"a newer backup ahead of the present": {[]dated{{{2, 10}}, {{3, future}}}, 0},
	} {
		t.Run(name, func(t *testing.T) {
			var backups []saved
			for _, files := range c.backups {
				backups = append(backups, saved{continues: true, files: files})
			}
			bucket, ids := fillBucket(t, backups)
			if removed, err := lock(t, bucket).Prune(timeOf(now), timeOf(now), ""); err != nil || !slices.Equal(removed, ids[:c.removed]) {
				t.Errorf("removed %q of %q, want %d (%v)", removed, ids, c.removed, err)
			}
		})
	}
}

// The clocks of a cluster's servers differ a little.
func TestSmallStepBackRefusesNothing(t *testing.T) {
	dir := t.TempDir()
	d := lock(t, dir)
	var head *Head
	for i, date := range []time.Time{timeOf(10), timeOf(10).Add(-200 * time.Millisecond)} {
		var err error
		head, err = writerAfter(t, d, head).Commit(head, Summary{Revision: int64(2 + i), Time: date}, State{})
		check(t, err)
	}
	if got, err := findAt(t, dir, 11); got != 3 {
		t.Errorf("revision %d (%v)", got, err)
	}
}

// A lease was granted again with another TTL. The file with the older one is dated like the point.
func TestTTLIsTakenFromTheNearestRevision(t *testing.T) {
	dir := t.TempDir()
	d := lock(t, dir)
	write := func(parent *Head, revision, date int64, leases map[int64]int64) *Head {
		head, err := writerAfter(t, d, parent).Commit(parent, Summary{Lineage: "x", Revision: revision, Compacted: revision, Time: timeOf(date)}, State{Leases: leases})
		check(t, err)
		return head
	}
	write(write(nil, 2, 10, map[int64]int64{1: 10}), 3, 20, map[int64]int64{1: 11})
	write(nil, 4, 10, nil)
	p, err := inDirectory(dir).Find(Selector{})
	check(t, err)
	if got, err := p.FindTTLs(t.Context(), []int64{1}); got[1] != 11 {
		t.Errorf("got %v, %v", got, err)
	}
}
