package archive

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"math/rand/v2"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/hawser-kv/hawser/internal/durable"
	"github.com/hawser-kv/hawser/mvcc"
)

func check(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func lock(t testing.TB, path string) *Dir {
	t.Helper()
	d, err := Lock(path)
	check(t, err)
	t.Cleanup(func() { _ = d.Close() })
	return d
}

func pathOf(f *File) string { return filepath.Join(f.location.Store.String(), f.name) }

func partialOf(w *Writer) *os.File { return w.file.upload.(*partialFile).file }

// timeOf is the time of a file that ends with a revision.
func timeOf(revision int64) time.Time { return time.Unix(1000*revision, 0).UTC() }

func versionAt(revision int64) *mvcc.Version {
	v := &mvcc.Version{Place: mvcc.Place{Revision: revision, Sub: 1}, Key: fmt.Appendf(nil, "k\x00%d", revision), Tombstone: revision%3 == 0}
	if !v.Tombstone {
		v.Value, v.Number, v.CreateRevision, v.Lease = []byte("value"), 1, revision, -revision
	}
	return v
}

func stateAt(revision int64) State {
	return State{Leases: map[int64]int64{7: 60, -revision: revision}, Auth: fmt.Appendf(nil, "auth %d", revision/7)}
}

// writeBackup writes a backup whose files end with the given revisions.
func writeBackup(t testing.TB, d *Dir, lineage string, compacted int64, revisions ...int64) (head *Head) {
	t.Helper()
	next := int64(2)
	for _, revision := range revisions {
		w := writerAfter(t, d, head)
		for ; next <= revision; next++ {
			check(t, w.Add(versionAt(next)))
		}
		var err error
		head, err = w.Commit(head, Summary{Lineage: lineage, ClusterID: 1, Revision: revision, Compacted: compacted, Time: timeOf(revision)}, stateAt(revision))
		check(t, err)
	}
	return head
}

func noProgress(int) error { return nil }

// read returns everything that a restore would.
func read(dir string, s Selector) (versions []string, state State, _ error) {
	c, err := List(dir)
	if err != nil {
		return nil, state, err
	}
	p, err := c.Find(s)
	if err != nil {
		return nil, state, err
	}
	if state, err = p.State(); err != nil {
		return nil, state, err
	}
	err = p.Versions(noProgress, func(v *mvcc.Version) error {
		versions = append(versions, fmt.Sprint(*v))
		return nil
	})
	return versions, state, err
}

// The files in testdata/format1 were written by writeBackup. Never write them again.
func TestEveryRevisionIsReadBack(t *testing.T) {
	fresh := t.TempDir()
	writeBackup(t, lock(t, fresh), "", -1, 4, 6, 9)
	for _, dir := range []string{fresh, filepath.Join("testdata", "format1")} {
		var want []string
		for revision := int64(2); revision <= 9; revision++ {
			want = append(want, fmt.Sprint(*versionAt(revision)))
			versions, state, err := read(dir, Selector{Revision: revision})
			check(t, err)
			end := []int64{4, 4, 4, 6, 6, 9, 9, 9}[revision-2]
			if !slices.Equal(versions, want) || !state.Equal(stateAt(end)) {
				t.Errorf("%s at revision %d: %v, %v", dir, revision, versions, state)
			}
		}
	}
}

func TestEveryAlteredByteAndTruncationIsDamage(t *testing.T) {
	dir := t.TempDir()
	head := writeBackup(t, lock(t, dir), "", -1, 2, 3)
	for sequence := range 2 {
		path := filepath.Join(dir, fileName(head.File.Backup, sequence))
		intact, err := os.ReadFile(path)
		check(t, err)
		for i := range intact {
			altered := slices.Clone(intact)
			altered[i] ^= 1 << (i % 8)
			for _, content := range [][]byte{altered, intact[:i], append(slices.Clone(intact), intact[:i+1]...)} {
				overwrite(t, path, content)
				if _, _, err := read(dir, Selector{}); !errors.Is(err, ErrDamaged) {
					t.Fatalf("file %d with %d of %d bytes, changed at %d: %v", sequence, len(content), len(intact), i, err)
				}
			}
		}
		overwrite(t, path, intact)
	}
}

// overwrite avoids the flush that some file systems add when a file is emptied and written again.
func overwrite(t testing.TB, path string, content []byte) {
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE, 0o600)
	check(t, err)
	_, err = f.Write(content)
	check(t, errors.Join(err, f.Truncate(int64(len(content))), f.Close()))
}

func TestMissingAndForeignFiles(t *testing.T) {
	other := t.TempDir()
	foreign := writeBackup(t, lock(t, other), "", -1, 4, 6)
	for name, spoil := range map[string]func(path string) error{
		"is missing":                os.Remove,
		"is not a Hawser backup":    func(path string) error { return os.WriteFile(path, make([]byte, 4096), 0o600) },
		"is not a regular file":     func(path string) error { return errors.Join(os.Remove(path), os.Mkdir(path, 0o700)) },
		"belongs to another backup": func(path string) error { return errors.Join(os.Remove(path), os.Link(pathOf(foreign.File), path)) },
	} {
		for sequence := range 2 {
			dir := t.TempDir()
			d := lock(t, dir)
			older := writeBackup(t, d, "a", -1, 2).File.Backup // An older backup must not be restored in its place.
			file := fileName(writeBackup(t, d, "a", -1, 4, 6, 9).File.Backup, sequence)
			check(t, spoil(filepath.Join(dir, file)))
			for _, s := range []Selector{{}, {Revision: 5}, {Revision: 9}, {Time: timeOf(7)}} {
				if _, _, err := read(dir, s); !errors.Is(err, ErrDamaged) || !strings.Contains(err.Error(), file+" "+name) {
					t.Errorf("file %d %s, %+v: %v", sequence, name, s, err)
				}
			}
			if _, _, err := read(dir, []Selector{{Revision: 2, Backup: older}, {Revision: 4}}[sequence]); err != nil {
				t.Errorf("the revision before file %d, which %s: %v", sequence, name, err)
			}
			if _, err := d.Head(); !errors.Is(err, ErrDamaged) {
				t.Errorf("a backup whose file %d %s would be continued: %v", sequence, name, err)
			}
		}
	}
}

func TestNewerFormatIsNotDamage(t *testing.T) {
	dir := t.TempDir()
	preamble := binary.BigEndian.AppendUint32([]byte(magic), fileFormat+1)
	overwrite(t, filepath.Join(dir, fileName("000001-00000000", 0)), binary.BigEndian.AppendUint32(preamble, crc32.Checksum(preamble, castagnoli)))
	if _, err := List(dir); !durable.IsNewer(err) || errors.Is(err, ErrDamaged) {
		t.Error(err)
	}
}

func TestFind(t *testing.T) {
	dir := t.TempDir()
	d := lock(t, dir)
	a := writeBackup(t, d, "x", 3, 4, 6, 9).File.Backup
	b := writeBackup(t, d, "x", 5, 12, 14).File.Backup
	c := writeBackup(t, d, "y", 14, 20).File.Backup
	catalog, err := List(dir)
	check(t, err)
	for s, want := range map[Selector]string{
		{}: fileName(c, 0), {Backup: a}: fileName(a, 2), {Backup: "none"}: "",
		{Revision: 2}: "", {Revision: 3}: fileName(a, 0), {Revision: 5}: fileName(a, 1), {Revision: 10}: fileName(b, 0),
		{Revision: 14}: "", {Revision: 14, Backup: b}: fileName(b, 1), {Revision: 21}: "",
		{Time: timeOf(4).Add(-1)}: "", {Time: timeOf(6).Add(-1)}: fileName(a, 0), {Time: timeOf(6)}: fileName(a, 1),
		{Time: timeOf(11)}: fileName(a, 2), {Time: timeOf(99)}: fileName(c, 0),
	} {
		if p, err := catalog.Find(s); want == "" && !errors.Is(err, ErrNotCovered) || want != "" && (err != nil || p.File().Name() != want) {
			t.Errorf("%+v: got %v, %v, want %q", s, p, err, want)
		}
	}
}

func TestDamageFallsBackOnlyWithinALineage(t *testing.T) {
	for _, c := range []struct {
		lineage string
		missing int
		want    error
	}{{"old", 1, nil}, {"new", 1, ErrDamaged}, {"old", 0, ErrDamaged}} {
		dir := t.TempDir()
		d := lock(t, dir)
		older := writeBackup(t, d, "old", -1, 9).File.Backup
		newer := writeBackup(t, d, c.lineage, -1, 4, 6, 9).File.Backup
		check(t, os.Remove(filepath.Join(dir, fileName(newer, c.missing))))
		if _, _, err := read(dir, Selector{Revision: 6}); !errors.Is(err, c.want) {
			t.Errorf("%+v: %v", c, err)
		}
		_, _, err := read(dir, Selector{Revision: 6, Backup: older})
		check(t, err)
	}
}

func TestTwoWriters(t *testing.T) {
	dir := t.TempDir()
	d := lock(t, dir)
	if _, err := Lock(dir); !errors.Is(err, ErrBusy) {
		t.Errorf("a second lock: %v", err)
	}
	// A writer on another machine may not see the lock.
	head := writeBackup(t, d, "", -1, 4)
	for i, want := range []error{nil, ErrBusy} {
		if _, err := writerAfter(t, d, head).Commit(head, Summary{ClusterID: 1, Revision: 5}, stateAt(int64(5+i))); !errors.Is(err, want) {
			t.Errorf("writer %d: %v", i, err)
		}
	}
	if _, state, err := read(dir, Selector{}); err != nil || !state.Equal(stateAt(5)) {
		t.Errorf("got %v, %v", state, err)
	}
}

func TestUnfinishedFileIsIgnoredAndRemoved(t *testing.T) {
	dir := t.TempDir()
	d := lock(t, dir)
	w := writerAfter(t, d, nil)
	defer w.Discard()
	check(t, errors.Join(w.Add(versionAt(2)), w.flush(), partialOf(w).Close(), d.Close()))
	if _, err := List(dir); !errors.Is(err, ErrNotCovered) {
		t.Error(err)
	}
	lock(t, dir)
	if entries, err := os.ReadDir(dir); err != nil || len(entries) > 0 {
		t.Error(entries, err)
	}
}

func TestWitnessesAreTheNewestVersionsInAnyOrder(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	for range 200 {
		var versions, want, got Witnesses
		for revision := range int64(12) {
			w := Witness{Key: []byte{byte(random.IntN(6))}, Revision: revision + 2}
			versions = append(versions, w)
			want = append(slices.DeleteFunc(want, func(x Witness) bool { return x.Key[0] == w.Key[0] }), w)
		}
		for _, i := range random.Perm(len(versions)) {
			got = got.offer(versions[i])
		}
		if want = want[max(len(want)-maxWitnesses, 0):]; !reflect.DeepEqual(got, want) {
			t.Fatalf("got %v, want %v", got, want)
		}
	}
}

// writerAfter returns the writer of the file that follows parent, or of a full backup if that is nil.
func writerAfter(t testing.TB, d *Dir, parent *Head) *Writer {
	if parent != nil {
		return d.NewIncrement(parent)
	}
	w, err := d.NewWriter()
	check(t, err)
	return w
}
