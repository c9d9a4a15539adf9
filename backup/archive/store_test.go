package archive_test

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"filippo.io/age"

	"github.com/hawser-kv/hawser/backup/archive"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/tests/support/memstore"
)

func must[T any](value T, err error) func(testing.TB) T {
	return func(t testing.TB) T {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
		return value
	}
}

func at(revision int64) time.Time { return time.Unix(1000*revision, 0).UTC() }

func newBucket() *memstore.Bucket { return memstore.New(func() time.Time { return at(0) }) }

func newKey(t *testing.T) (archive.Recipients, archive.Identities) {
	key := must(age.GenerateX25519Identity())(t)
	return must(archive.ParseRecipients(key.Recipient().String()))(t), must(archive.ParseIdentities(key.String()))(t)
}

func secretAt(revision int64) *mvcc.Version {
	return &mvcc.Version{
		Place: mvcc.Place{Revision: revision}, Number: 1, CreateRevision: revision,
		Key: fmt.Appendf(nil, "secret key %d", revision), Value: []byte("secret value"),
	}
}

func stateOf(revision int64) archive.State {
	return archive.State{Leases: map[int64]int64{7: 60, revision: 5}, Auth: fmt.Appendf(nil, "secret user %d", revision/4)}
}

// save writes a backup with one file for each revision, each under a lock of its own.
func save(t *testing.T, l archive.Location, lineage string, revisions ...int64) (head *archive.Head) {
	t.Helper()
	for i, revision := range revisions {
		d := must(l.Lock())(t)
		w := must(d.NewWriter())(t)
		if i > 0 {
			head = must(d.Head())(t)
			if !head.State.Equal(stateOf(revisions[i-1])) || head.State.Equal(archive.State{Leases: head.State.Leases}) {
				t.Fatalf("the state before revision %d is %v", revision, head.State)
			}
			w = d.NewIncrement(head)
		}
		must(0, w.Add(secretAt(revision)))(t)
		head = must(w.Commit(head, archive.Summary{Lineage: lineage, ClusterID: 1, Revision: revision, Time: at(revision)}, stateOf(revision)))(t)
		must(0, d.Close())(t)
	}
	return head
}

// restore returns the keys and the state of the newest point.
func restore(l archive.Location) (keys []string, state archive.State, _ error) {
	catalog, err := l.List()
	if err != nil {
		return nil, state, err
	}
	p, err := catalog.Find(archive.Selector{})
	if err == nil {
		state, err = p.State()
	}
	if err == nil {
		err = p.Versions(func(int) error { return nil }, func(v *mvcc.Version) error {
			keys = append(keys, string(v.Key))
			return nil
		})
	}
	return keys, state, err
}

func TestEncryptedBackupNeedsTheKeyOnlyToRestore(t *testing.T) {
	bucket := newBucket()
	recipients, identities := newKey(t)
	others, wrong := newKey(t)
	last := save(t, archive.Location{Store: bucket.Store(nil), Recipients: recipients}, "", 2, 3, 4, 5)
	for _, name := range bucket.Names() {
		if content := bucket.Get(name); bytes.Contains(content, []byte("secret")) || bytes.Contains(content, []byte("c2VjcmV0")) {
			t.Errorf("%s is readable: %q", name, content)
		}
	}
	if v := secretAt(5); len(last.File.Witnesses) > 0 || !last.File.MatchesChange(v.Key, 1, v.Value) ||
		last.File.MatchesChange(v.Key, 1, []byte("a")) && last.File.MatchesChange(v.Key, 1, []byte("b")) {
		t.Errorf("the summary is %+v", last.File.Summary)
	}
	for _, given := range []archive.Identities{nil, wrong} {
		if _, _, err := restore(archive.Location{Store: bucket.Store(nil), Identities: given}); !errors.Is(err, archive.ErrKey) || errors.Is(err, archive.ErrDamaged) {
			t.Errorf("with %d wrong keys: %v", len(given), err)
		}
	}
	keys, state, err := restore(archive.Location{Store: bucket.Store(nil), Identities: slices.Concat(wrong, identities)})
	if err != nil || len(keys) != 4 || keys[3] != "secret key 5" || !bytes.Equal(state.Auth, stateOf(5).Auth) || !state.Equal(stateOf(5)) {
		t.Errorf("got %q, %v, %v", keys, state, err)
	}
	for _, changed := range []archive.Recipients{{}, others} {
		d := must(archive.Location{Store: bucket.Store(nil), Recipients: changed}.Lock())(t)
		if _, err := d.NewIncrement(last).Commit(last, archive.Summary{ClusterID: 1, Revision: 6}, stateOf(6)); err == nil || d.SameRecipients(last) {
			t.Error("a backup was continued with other recipients")
		}
		must(0, d.Close())(t)
	}
}

func TestEveryAlteredByteOfAnEncryptedFileIsCorruption(t *testing.T) {
	bucket := newBucket()
	l := archive.Location{Store: bucket.Store(nil)}
	l.Recipients, l.Identities = newKey(t)
	name := save(t, l, "", 2).File.Name()
	intact := bucket.Get(name)
	for i := range intact {
		altered := slices.Clone(intact)
		altered[i] ^= 1 << (i % 8)
		for _, content := range [][]byte{altered, intact[:i]} {
			bucket.Set(name, content)
			if _, _, err := restore(l); !errors.Is(err, archive.ErrDamaged) {
				t.Fatalf("%d of %d bytes, changed at %d: %v", len(content), len(intact), i, err)
			}
		}
	}
}

// The files in testdata/format2 were written by save. Never write them again.
func TestFormat2Opens(t *testing.T) {
	dir := filepath.Join("testdata", "format2")
	l := archive.Location{Store: must(archive.OpenDirectory(t.Context(), dir))(t)}
	l.Identities = must(archive.ParseIdentities(string(must(os.ReadFile(filepath.Join(dir, "identity.txt")))(t))))(t)
	if keys, state, err := restore(l); err != nil || !slices.Equal(keys, []string{"secret key 2", "secret key 3", "secret key 4"}) || !state.Equal(stateOf(4)) {
		t.Errorf("got %q, %v, %v", keys, state, err)
	}
}

// Each directory in testdata/format3 has one imported version. Never write them again.
func TestFormat3Opens(t *testing.T) {
	identities := must(archive.ParseIdentities(string(must(os.ReadFile(filepath.Join("testdata", "format2", "identity.txt")))(t))))(t)
	for _, name := range []string{"plain", "encrypted"} {
		l := archive.Location{Store: must(archive.OpenDirectory(t.Context(), filepath.Join("testdata", "format3", name)))(t), Identities: identities}
		point := must(must(l.List())(t).Find(archive.Selector{}))(t)
		var sources []int64
		err := point.Versions(func(int) error { return nil }, func(v *mvcc.Version) error {
			sources = append(sources, v.SourceRevision)
			return nil
		})
		if err != nil || !slices.Equal(sources, []int64{3}) {
			t.Errorf("%s: the source revisions are %v (%v), want 3", name, sources, err)
		}
	}
}

// An outage must not look like corruption, or make an older backup the newest.
func TestOutageAtAnyReadIsReportedAsSuch(t *testing.T) {
	bucket := newBucket()
	l := archive.Location{Store: bucket.Store(nil)}
	l.Recipients, l.Identities = newKey(t)
	save(t, l, "a", 2, 3)
	save(t, l, "a", 4, 5, 6)
	for failing := 1; ; failing++ {
		calls := 0
		l.Store = bucket.Store(func(string, string) error {
			if calls++; calls == failing {
				return archive.ErrUnavailable
			}
			return nil
		})
		keys, _, err := restore(l)
		if calls < failing && err == nil && len(keys) == 3 {
			return
		} else if !errors.Is(err, archive.ErrUnavailable) || errors.Is(err, archive.ErrDamaged) {
			t.Fatalf("failure of call %d: %q, %v", failing, keys, err)
		}
	}
}

func TestPrune(t *testing.T) {
	for name, c := range map[string]struct {
		before  int64
		lineage string
		// lineages has a letter for each backup. altered is the number of one, counted from 1.
		lineages string
		altered  int
		removed  []int
		err      error
	}{
		"nothing has expired":          {before: 1, lineages: "aaa"},
		"the time is in the first":     {before: 3, lineages: "aaa"},
		"the time is in the second":    {before: 4, lineages: "aaa", removed: []int{0}},
		"all have expired":             {before: 99, lineage: "a", lineages: "aaa", removed: []int{0, 1}},
		"another history":              {before: 99, lineage: "b", lineages: "aab"},
		"the cluster started again":    {before: 99, lineages: "aab", removed: []int{0}},
		"the newest is corrupt":        {before: 99, lineages: "aaa", altered: 3, removed: []int{0}, err: archive.ErrDamaged},
		"an expired backup is corrupt": {before: 99, lineages: "aaa", altered: 2, removed: []int{0, 1}},
	} {
		t.Run(name, func(t *testing.T) {
			bucket := newBucket()
			l := archive.Location{Store: bucket.Store(nil)}
			l.Recipients, _ = newKey(t)
			var ids, want []string
			for i, lineage := range c.lineages {
				last := save(t, l, string(lineage), int64(2+2*i), int64(3+2*i)).File
				if ids = append(ids, last.Backup); c.altered == i+1 {
					content := bucket.Get(last.Name())
					content[40]++
					bucket.Set(last.Name(), content)
				}
			}
			for _, i := range c.removed {
				want = append(want, ids[i])
			}
			removed, err := must(l.Lock())(t).Prune(at(c.before), at(max(c.before, 7)), c.lineage)
			if !errors.Is(err, c.err) || !slices.Equal(removed, want) || len(bucket.Names()) != 2*(3-len(want)) {
				t.Errorf("removed %q of %q, leaving %q: %v", removed, ids, bucket.Names(), err)
			}
		})
	}
}

func TestPruningKeepsABackupWhoseEndItMayNotRead(t *testing.T) {
	bucket := newBucket()
	l := archive.Location{Store: bucket.Store(nil)}
	end := save(t, l, "a", 2, 3, 9).File.Name()
	save(t, l, "a", 5)
	l.Store = bucket.Store(func(op, name string) error {
		if op == "open" && name == end {
			return archive.ErrDenied
		}
		return nil
	})
	if removed, err := must(l.Lock())(t).Prune(at(9), at(9), ""); !errors.Is(err, archive.ErrDenied) || len(bucket.Names()) != 4 {
		t.Errorf("removed %q: %v", removed, err)
	}
}

func TestInterruptedPruningLeavesValidBackups(t *testing.T) {
	bucket, deletes := newBucket(), 0
	l := archive.Location{Store: bucket.Store(func(op, _ string) error {
		if op == "delete" {
			if deletes++; deletes == 2 {
				return fs.ErrPermission
			}
		}
		return nil
	})}
	save(t, l, "a", 2, 3, 4)
	save(t, l, "a", 5)
	d := must(l.Lock())(t)
	if _, err := d.Prune(at(9), at(9), ""); !errors.Is(err, fs.ErrPermission) {
		t.Fatal(err)
	}
	if backups := must(l.List())(t).Backups; len(backups) != 2 || backups[0].Problem != nil || len(backups[0].Files) != 2 {
		t.Errorf("left %q", bucket.Names())
	}
	if removed := must(d.Prune(at(9), at(9), ""))(t); len(removed) != 1 || len(bucket.Names()) != 1 {
		t.Errorf("left %q", bucket.Names())
	}
}

func TestURLs(t *testing.T) {
	for url, want := range map[string]string{"s3://bucket": "", "s3://bucket/": "", "s3://bucket/a/b c%20/": "a/b c%20/", "s3://bucket/é": "é/"} {
		if bucket, prefix, err := archive.SplitURL(url); err != nil || bucket != "bucket" || prefix != want {
			t.Errorf("%s: %q, %q, %v", url, bucket, prefix, err)
		}
	}
	for _, url := range []string{
		"", "s3://", "s3:/bucket/SECRET", "S3://bucket", "gs://SECRET", "https://id:SECRET@host/bucket", "s3://id:SECRET@bucket", "s3://id:SEC/RET@bucket",
		"s3://idid/SECRET@bucket", "s3://bucket?key=SECRET", "s3://bucket/a#SECRET", "s3://host:9000/bucket", "s3://bucket/../a", "s3://bucket//a", "s3://bucket/a\n",
		"s3://bucket/\xff", "s3://bucket/" + strings.Repeat("a", 1000),
	} {
		if err := archive.CheckURL(url); err == nil || strings.Contains(strings.ReplaceAll(err.Error(), "AWS_SECRET", ""), "SEC") {
			t.Errorf("%q: %v", url, err)
		}
	}
}

func TestKeysAreNotEchoed(t *testing.T) {
	key := must(age.GenerateX25519Identity())(t)
	if _, err := archive.ParseRecipients(key.String()); err == nil || strings.Contains(err.Error(), key.String()[20:]) {
		t.Error(err)
	}
	if _, err := archive.ParseIdentities(key.String() + "Q"); err == nil || strings.Contains(err.Error(), key.String()[20:]) {
		t.Error(err)
	}
}

func TestPastedKeys(t *testing.T) {
	key := must(age.GenerateX25519Identity())(t)
	for _, format := range []string{"  %s \n", "# note\r\n%s\r\n", "# note\r\t%s\u00a0# note", `"%s"`} {
		l := archive.Location{Store: newBucket().Store(nil)}
		l.Recipients = must(archive.ParseRecipients(fmt.Sprintf(format, key.Recipient())))(t)
		l.Identities = must(archive.ParseIdentities(fmt.Sprintf(format, key)))(t)
		head := save(t, l, "", 2)
		if _, _, err := restore(l); err != nil || !head.File.Encrypted() {
			t.Errorf("%q: %v", format, err)
		}
	}
}
