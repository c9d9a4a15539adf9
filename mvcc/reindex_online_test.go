package mvcc

import (
	"errors"
	"fmt"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// The store is half way through a compaction, takes writes during the rebuild, and crashes during
// and after it. It is larger than one iterator of a walk covers.
func TestRebuildIndexOnline(t *testing.T) {
	const compacted = 100
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	open := func(fs vfs.FS) *pebble.DB {
		db, err := pebble.Open("db", EngineOptions(fs))
		check(err)
		t.Cleanup(func() { check(db.Close()) })
		return db
	}
	disk := vfs.NewCrashableMem()
	db := open(disk)
	s, err := Open(db, NoHost, Options{})
	check(err)
	rev, live, counts := int64(1), map[string]bool{}, map[int64]int{}
	write := func(size int) {
		rev++
		key := fmt.Sprint("k", rev*7%41)
		request := &Request{Put: &pb.PutRequest{Key: []byte(key), Value: make([]byte, size)}}
		if live[key] && rev%3 == 0 {
			request = &Request{DeleteRange: &pb.DeleteRangeRequest{Key: []byte(key)}}
			delete(live, key)
		} else {
			live[key] = true
		}
		counts[rev] = len(live)
		result, err := Evaluate(s.Latest(), request, Env{})
		check(err)
		b := db.NewBatch()
		check(errors.Join(s.Apply(b, rev, result.Effects), b.Commit(pebble.Sync), b.Close()))
	}
	events := func(s *Store) (n int64, err error) {
		err = s.Events([]byte("k"), nil, compacted, rev, false, func(Event) (bool, error) { n++; return true, nil })
		return n, err
	}
	verify := func(s *Store, last int64) {
		t.Helper()
		if n, err := events(s); err != nil || n != last-compacted {
			t.Fatalf("%d events up to %d: %v", n, last, err)
		}
		for at := int64(compacted); at <= last; at += 5 {
			if n, err := s.counts.count(s.counts.keys(), nil, nil, at); err != nil || int(n) != counts[at] {
				t.Fatalf("%d keys at %d, want %d: %v", n, at, counts[at], err)
			}
		}
		for done := false; !done; {
			done, err = s.CompactStep(100)
			check(err)
		}
		if left, err := s.Garbage(); err != nil || left != 0 {
			t.Errorf("the compaction leaves %d versions: %v", left, err)
		}
	}
	for range 2 * compacted {
		write(reindexPinBytes / compacted)
	}
	check(s.SetForgotten(compacted))
	_, err = s.CompactStep(30)
	check(errors.Join(err, db.Set(appendEventKey(nil, compacted+5, 0, []byte("k")), []byte{0xff}, pebble.Sync)))

	var crashed vfs.FS
	var crashedAt int64
	interrupted := errors.New("interrupted")
	x := Reindexer{Store: s, Pause: func() error {
		if !s.Reindexing() {
			return nil
		}
		write(1)
		if _, err := events(s); !errors.Is(err, ErrReindexing) {
			t.Fatalf("an incomplete index is read: %v", err)
		}
		if done, err := s.CompactStep(1000); done || err != nil {
			t.Fatalf("a compaction ends on an incomplete index: %v", err)
		}
		if _, found, _ := s.Scrubber.Step(nil, nil, rev, noPause); found > 0 {
			t.Fatal("the scrub reports the events that are still to come")
		}
		if crashed == nil {
			crashed, crashedAt = disk.CrashClone(vfs.CrashCloneCfg{}), rev
			return interrupted
		}
		return nil
	}}
	if err := x.Check(); !pebble.IsCorruptionError(err) {
		t.Fatalf("check: %v", err)
	}
	if err := x.Rebuild(exciser{db: db}); !errors.Is(err, interrupted) || !s.Reindexing() {
		t.Fatalf("an interrupted rebuild: %v", err)
	}
	check(errors.Join(x.Rebuild(exciser{db: db}), x.Check()))
	restarted, err := Open(open(disk.CrashClone(vfs.CrashCloneCfg{})), NoHost, Options{})
	check(err)
	verify(restarted, rev)
	verify(s, rev)

	early := open(crashed)
	if err := CheckIndex(early); !pebble.IsCorruptionError(err) {
		t.Fatalf("after a crash during the rebuild: %v", err)
	}
	check(RebuildIndex(early, exciser{db: early}))
	restarted, err = Open(early, NoHost, Options{})
	check(err)
	verify(restarted, crashedAt)
}
