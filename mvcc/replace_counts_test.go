package mvcc

import (
	"errors"
	"fmt"
	"testing"

	"github.com/cockroachdb/pebble/v2"
)

// replaceVersions installs a snapshot: the versions of [start, end) are removed, and those that
// source has in [start, keep) take their place.
func replaceVersions(t *testing.T, s, source *Store, start, keep, end string) {
	t.Helper()
	r := s.Replace([]byte(start), []byte(end), 0)
	b := s.db.NewBatch()
	lower, upper := VersionSpan([]byte(start), []byte(end))
	if err := errors.Join(r.Begin(b), b.DeleteRange(lower, upper, nil)); err != nil {
		t.Fatal(err)
	}
	lower, upper = VersionSpan([]byte(start), []byte(keep))
	it, err := source.db.NewIter(&pebble.IterOptions{LowerBound: lower, UpperBound: upper})
	if err != nil {
		t.Fatal(err)
	}
	for ok := it.First(); ok; ok = it.Next() {
		err = errors.Join(err, b.Set(it.Key(), it.Value(), nil))
	}
	if err := errors.Join(err, it.Close(), b.Commit(pebble.Sync), r.Finish()); err != nil {
		t.Fatal(err)
	}
}

// A snapshot leaves the event rows of the versions that it removes. No restart may count them.
func TestCountsAfterANarrowerSnapshot(t *testing.T) {
	source := newHistory(t)
	source.put("a", "v")
	for i := range 20 {
		source.put(fmt.Sprint("n", i), "v")
	}
	for _, between := range []string{"nothing", "restart", "crash"} {
		for _, first := range []string{"restart", "crash"} {
			t.Run(fmt.Sprintf("%s between, %s after", between, first), func(t *testing.T) {
				s := newStore(t)
				reopen := func(how string) {
					var err error
					if how == "restart" {
						err = s.Close()
					}
					if err == nil && how != "nothing" {
						s, err = Open(s.db, Options{})
					}
					if err != nil {
						t.Fatal(err)
					}
				}
				replaceVersions(t, s, source.s, "a", "z", "z")
				reopen(between)
				replaceVersions(t, s, source.s, "a", "m", "z")
				for i, how := range []string{first, "restart", "restart"} {
					reopen(how)
					if n, err := s.counts.count(nil, nil, latestRevision); n != 1 || err != nil {
						t.Fatalf("after start %d the count is %d (%v), want 1", i+1, n, err)
					}
				}
			})
		}
	}
}
