package archive

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// saved describes a backup. Its files end at pairs of a revision and a time.
type saved struct {
	// directory names the one in which it was written, before all were copied to one bucket.
	directory string
	cluster   uint64
	// continues keeps the lineage of the directory's preceding backup.
	continues bool
	// forked and takesOver are as a writer sets them.
	forked, takesOver bool
	files             [][2]int64
	// truncated are sequence numbers. pruned backups do not reach the bucket.
	truncated []int
	pruned    bool
}

// fillBucket returns the bucket and the IDs of the backups.
func fillBucket(t *testing.T, backups []saved) (bucket string, ids []string) {
	bucket = t.TempDir()
	dirs, lineages := make(map[string]*Dir), make(map[string]string)
	for _, b := range backups {
		if dirs[b.directory] == nil {
			dirs[b.directory] = lock(t, t.TempDir())
		}
		if !b.continues {
			lineages[b.directory] = ""
		}
		var head *Head
		for _, f := range b.files {
			var err error
			s := Summary{Lineage: lineages[b.directory], ClusterID: b.cluster, Revision: f[0], Time: timeOf(f[1]), Forked: b.forked}
			w := writerAfter(t, dirs[b.directory], head)
			w.TakesOver = b.takesOver
			head, err = w.Commit(head, s, State{})
			if check(t, err); !b.pruned {
				check(t, os.Link(pathOf(head.File), filepath.Join(bucket, head.File.Name())))
			}
		}
		for _, sequence := range b.truncated {
			check(t, os.Truncate(filepath.Join(bucket, fileName(head.File.Backup, sequence)), 30))
		}
		lineages[b.directory], ids = head.File.Lineage, append(ids, head.File.Backup)
	}
	return bucket, ids
}

func TestNewestIsDecidedByContent(t *testing.T) {
	type files = [][2]int64
	first, second := saved{files: files{{2, 1}, {3, 2}}}, saved{continues: true, files: files{{4, 3}, {5, 4}}}
	for name, c := range map[string]struct {
		backups []saved
		// at is the time to restore, or 0. Unless there is an error, the last backup is the newest.
		at  int64
		err error
	}{
		"a lost directory":                   {backups: []saved{first, second, {directory: "new", files: files{{9, 5}}}}},
		"a lost directory and no write":      {backups: []saved{first, second, {directory: "new", files: files{{5, 5}}}}},
		"a lost directory, by time":          {backups: []saved{first, second, {directory: "new", files: files{{9, 5}, {10, 7}}}}, at: 6},
		"a lost directory and a rollback":    {backups: []saved{first, second, {directory: "new", files: files{{3, 5}}}}, err: ErrNotCovered},
		"a lost directory and a late clock":  {backups: []saved{first, second, {directory: "new", files: files{{9, 3}}}}, err: ErrNotCovered},
		"a lost directory and a new cluster": {backups: []saved{first, second, {directory: "new", cluster: 2, files: files{{9, 5}}}}, err: ErrNotCovered},
		"a lost directory, then a new cluster": {backups: []saved{
			first, second, {directory: "new", files: files{{9, 5}}}, {directory: "new", cluster: 2, files: files{{2, 6}}},
		}, err: ErrAmbiguous},
		"a new cluster that took over":   {backups: []saved{first, second, {cluster: 2, takesOver: true, files: files{{2, 5}}}}},
		"a later backup of that cluster": {backups: []saved{first, {cluster: 2, takesOver: true, files: files{{2, 5}}}, {cluster: 2, continues: true, files: files{{3, 6}}}}},
		"a cluster after a take-over":    {backups: []saved{first, {cluster: 2, takesOver: true, files: files{{2, 5}}}, {cluster: 3, files: files{{9, 6}}}}, err: ErrAmbiguous},
		"a copy with the same ID":        {backups: []saved{first, second, {forked: true, files: files{{9, 5}}}}, err: ErrAmbiguous},
		"a new cluster, by time":         {backups: []saved{first, second, {cluster: 2, files: files{{2, 5}}}}, at: 6, err: ErrAmbiguous},
		"a rollback":                     {backups: []saved{first, second, {files: files{{3, 5}}}}, err: ErrAmbiguous},
		"a new cluster":                  {backups: []saved{first, second, {cluster: 2, files: files{{2, 5}}}}, err: ErrAmbiguous},
		"a late clock in one history":    {backups: []saved{first, second, {continues: true, files: files{{9, 1}}}}},
		"two writers":                    {backups: []saved{{directory: "other", files: files{{2, 1}}}, {directory: "other", files: files{{6, 3}}}, {files: files{{4, 2}, {9, 5}}}}},
		"two writers, by time":           {backups: []saved{{files: files{{2, 1}, {9, 9}}}, {directory: "other", files: files{{6, 3}}}}, at: 5},
		"two clusters at the same time":  {backups: []saved{{directory: "other", cluster: 2, files: files{{2, 1}, {3, 4}}}, first, second, {continues: true, files: files{{6, 4}}}}, err: ErrNotCovered},
		"an old backup without its full file": {backups: []saved{
			first, {files: second.files, truncated: []int{0}}, {directory: "new", files: files{{9, 5}}},
		}},
		"a new backup without its full file": {backups: []saved{first, second, {directory: "new", files: files{{8, 5}, {9, 6}}, truncated: []int{0}}}, err: ErrDamaged},
		"an unreadable new backup":           {backups: []saved{first, second, {directory: "new", files: files{{9, 5}}, truncated: []int{0}}}, err: ErrDamaged},
		"an unreadable new backup after pruning": {backups: []saved{
			{files: first.files, pruned: true}, second, {directory: "new", files: files{{9, 5}}, truncated: []int{0}},
		}, err: ErrDamaged},
		"an unreadable backup that was replaced": {backups: []saved{first, {files: second.files, truncated: []int{0, 1}}, {files: files{{9, 5}}}}},
	} {
		t.Run(name, func(t *testing.T) {
			bucket, ids := fillBucket(t, c.backups)
			want := ids[len(ids)-1]
			catalog, err := List(bucket)
			check(t, err)
			var s Selector
			if c.at != 0 {
				s.Time = timeOf(c.at)
			}
			p, err := catalog.Find(s)
			switch {
			case !errors.Is(err, c.err), err != nil && !(strings.Contains(err.Error(), want) && strings.Contains(err.Error(), "--backup")):
				t.Fatalf("got %v, want %v about %s", err, c.err, want)
			case err == nil && p.File().Backup != want:
				t.Fatalf("chose %s of %q", p.File().Backup, ids)
			case errors.Is(err, ErrNotCovered):
				_, err = catalog.Find(Selector{Backup: want})
				check(t, err)
			case err == nil && c.at == 0:
				head, err := lock(t, bucket).Head()
				if check(t, err); head.File.Backup != want || catalog.Backups[len(catalog.Backups)-1].ID != want {
					t.Errorf("of %q, %s is continued and %s is listed last", ids, head.File.Backup, catalog.Backups[len(catalog.Backups)-1].ID)
				}
			}
		})
	}
}

// Otherwise every run would write a full backup.
func TestBackupAfterAnAmbiguityIsContinued(t *testing.T) {
	bucket, _ := fillBucket(t, []saved{{cluster: 2, files: [][2]int64{{9, 99}}}, {directory: "other", files: [][2]int64{{9, 5}}, truncated: []int{0}}})
	d := lock(t, bucket)
	want := writeBackup(t, d, "", -1, 4).File.Name()
	if head, err := d.Head(); err != nil || head.File.Name() != want {
		t.Errorf("got %v, %v, want %s", head, err, want)
	}
}

func TestTTLsAreFoundInAnyFile(t *testing.T) {
	dir := t.TempDir()
	d, revision := lock(t, dir), int64(1)
	write := func(parent *Head, leases map[int64]int64) *Head {
		revision++
		head, err := writerAfter(t, d, parent).Commit(parent, Summary{Lineage: "x", Revision: revision, Compacted: revision, Time: timeOf(revision)}, State{Leases: leases})
		check(t, err)
		return head
	}
	damaged := write(nil, map[int64]int64{6: 60}).File
	write(write(nil, map[int64]int64{1: 10, 2: 20}), map[int64]int64{2: 21, 3: 30})
	point := write(write(write(nil, map[int64]int64{3: 31}), nil), nil)
	write(point, map[int64]int64{3: 32, 4: 40})
	content, err := os.ReadFile(pathOf(damaged))
	check(t, err)
	content[damaged.summaryAt-1]++
	overwrite(t, pathOf(damaged), content)
	catalog, err := List(dir)
	check(t, err)
	p, err := catalog.Find(Selector{Revision: point.File.Revision})
	check(t, err)
	got, err := p.FindTTLs(t.Context(), []int64{1, 2, 3, 4, 5, 6})
	if want := map[int64]int64{1: 10, 2: 21, 3: 31, 4: 40}; err != nil || !maps.Equal(got, want) {
		t.Errorf("got %v, %v, want %v", got, err, want)
	}
}

func TestUnfinishedFileOfAWriterBeyondTheLockIsKept(t *testing.T) {
	for _, c := range []struct {
		prefix     string
		fileLocked bool
		age        time.Duration
		kept       bool
	}{
		{prefix: partialPrefixOf("another machine"), age: time.Hour, kept: true},
		{prefix: partialPrefix, age: time.Hour, kept: true}, // An earlier release.
		{prefix: partialPrefixOf("another machine"), age: 2 * abandonedAfter},
		{prefix: partialPrefixOf("another machine"), age: 2 * abandonedAfter, fileLocked: true, kept: true},
		{fileLocked: true, kept: true},
	} {
		t.Run(fmt.Sprint(c), func(t *testing.T) {
			dir := t.TempDir()
			first := lock(t, dir)
			if c.prefix != "" {
				first.Session.(*lockedDirectory).partialPrefix = c.prefix
			}
			w := writerAfter(t, first, nil)
			defer w.Discard()
			check(t, errors.Join(w.Add(versionAt(2)), w.flush(), first.Close()))
			if !c.fileLocked {
				check(t, partialOf(w).Close())
			}
			check(t, os.Chtimes(partialOf(w).Name(), time.Time{}, time.Now().Add(-c.age)))
			writeBackup(t, lock(t, dir), "", -1, 4)
			if _, err := os.Stat(partialOf(w).Name()); (err == nil) != c.kept {
				t.Errorf("after a second writer: %v", err)
			}
		})
	}
}
