package mvcc

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// exciser fails before an excise, or after one.
type exciser struct {
	db            *pebble.DB
	before, after error
}

func (x exciser) CheckExcise(_, _ []byte) error { return x.before }

func (x exciser) Excise(lower, upper []byte) error {
	return errors.Join(x.db.Excise(context.Background(), pebble.KeyRange{Start: lower, End: upper}), x.after)
}

// The store has been compacted, has a pending deletion, and was not closed.
func TestRebuildIndex(t *testing.T) {
	const compacted, last = 20, 60
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	db, err := pebble.Open("db", EngineOptions(vfs.NewMem()))
	check(err)
	defer func() { check(db.Close()) }()
	s, err := Open(db, NoHost, Options{})
	check(err)
	compact := func(rev int64) {
		check(s.SetForgotten(rev))
		for done := false; !done; {
			done, err = s.CompactStep(100)
			check(err)
		}
	}
	for rev := int64(2); rev <= last; rev++ {
		key := fmt.Appendf(nil, "k%02d", rev*rev%23)
		result, err := Evaluate(s.Latest(), &Request{Put: &pb.PutRequest{Key: key}}, Env{})
		check(err)
		if rev == last-5 {
			count, err := s.Latest().Count([]byte("k03"), []byte("k13"))
			check(err)
			result.Effects = []Effect{{Key: []byte("k03"), End: []byte("k13"), Count: count, Tombstone: true}}
		}
		b := db.NewBatch()
		check(errors.Join(s.Apply(b, rev, result.Effects), b.Commit(pebble.NoSync), b.Close()))
		if rev == compacted+10 {
			compact(compacted)
		}
	}
	_, err = s.MaterialiseStep(2)
	check(err)
	observe := func() (text string) {
		for rev := int64(compacted); rev <= last; rev++ {
			v, err := s.View(rev)
			check(err)
			count, err := v.Count(nil, nil)
			check(errors.Join(err, v.Close()))
			text += fmt.Sprintln(rev, count)
		}
		check(s.Events([]byte("k"), nil, compacted+1, last-6, true, func(e Event) (bool, error) {
			text += fmt.Sprintln(e.Revision, e.Sub, e.Delete, e.Kv, e.PrevKv)
			return true, nil
		}))
		return text
	}
	want := observe()
	check(CheckIndex(db))

	failed := errors.New("failed")
	if err := RebuildIndex(db, exciser{db: db, before: failed}); !errors.Is(err, failed) || CheckIndex(db) != nil || observe() != want {
		t.Fatalf("a rebuild that cannot begin has changed the index: %v", err)
	}
	if err := RebuildIndex(db, exciser{db: db, after: failed}); !errors.Is(err, failed) {
		t.Fatal(err)
	}
	if _, err := Open(db, NoHost, Options{}); !pebble.IsCorruptionError(err) || !pebble.IsCorruptionError(CheckIndex(db)) {
		t.Fatalf("an incomplete index is opened: %v", err)
	}
	check(RebuildIndex(db, exciser{db: db}))
	s, err = Open(db, NoHost, Options{})
	check(err)
	if got := observe(); got != want {
		t.Errorf("after the rebuild:\n%s\nbefore:\n%s", got, want)
	}
	for s.Pending() > 0 {
		_, err = s.MaterialiseStep(10)
		check(err)
	}
	compact(last)
	if left, err := s.Garbage(); err != nil || left != 0 {
		t.Errorf("a compaction leaves %d versions: %v", left, err)
	}
}

// The store is split, and its right range lags at the rebuild. It then applies revisions below the
// newest in the index. A store that was never rebuilt gives the expected results.
func TestRebuildIndexWithALaggingRange(t *testing.T) {
	const splitAt, lagsFrom, last = 10, 30, 60
	boundary := []byte("k09")
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	run := func(rebuild bool) (text string) {
		db, err := pebble.Open("db", EngineOptions(vfs.NewMem()))
		check(err)
		defer func() { check(db.Close()) }()
		s, err := Open(db, NoHost, Options{})
		check(err)
		keyAt := func(rev int64) []byte { return fmt.Appendf(nil, "k%02d", rev*7%19) }
		lags := func(rev int64) bool { return rev >= lagsFrom && bytes.Compare(keyAt(rev), boundary) >= 0 }
		apply := func(rev int64) {
			request := &Request{Put: &pb.PutRequest{Key: keyAt(rev)}}
			if rev > 20 && rev%3 == 0 {
				request = &Request{DeleteRange: &pb.DeleteRangeRequest{Key: keyAt(rev)}}
			}
			result, err := Evaluate(s.Latest(), request, Env{})
			check(err)
			b := db.NewBatch()
			if rev == splitAt {
				check(s.EnsureBoundary(boundary))
			}
			check(errors.Join(s.Apply(b, rev, result.Effects), b.Commit(pebble.NoSync), b.Close()))
		}
		observe := func() {
			for _, span := range [][2][]byte{{[]byte("k"), boundary}, {boundary, nil}, {[]byte("k"), nil}} {
				for rev := int64(2); rev <= last; rev++ {
					v, err := s.View(rev)
					check(err)
					count, err := v.Count(span[0], span[1])
					check(errors.Join(err, v.Close()))
					text += fmt.Sprintf("%s at %d: %d\n", span, rev, count)
				}
			}
			check(s.Events([]byte("k"), nil, 1, last, true, func(e Event) (bool, error) {
				text += fmt.Sprintln(e.Revision, e.Sub, e.Delete, e.Kv, e.PrevKv)
				return true, nil
			}))
		}
		for rev := int64(2); rev <= last; rev++ {
			if !lags(rev) {
				apply(rev)
			}
		}
		if rebuild {
			check(RebuildIndex(db, exciser{db: db}))
			s, err = Open(db, NoHost, Options{})
			check(err)
			// A node announces the boundaries of its ranges at every start.
			check(s.EnsureBoundary(boundary))
		}
		for rev := int64(lagsFrom); rev <= last; rev++ {
			if lags(rev) {
				apply(rev)
			}
		}
		observe()
		s, err = Open(db, NoHost, Options{}) // as after a crash
		check(err)
		observe()
		return text
	}
	if got, want := run(true), run(false); got != want {
		t.Errorf("with a rebuild:\n%s\nwithout:\n%s", got, want)
	}
}
