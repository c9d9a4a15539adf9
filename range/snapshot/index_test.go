package snapshot

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/hawser-kv/hawser/mvcc"
)

// loaded returns a node with one range of directories of 100 keys at random places, one per revision from 2 on.
func loaded(t testing.TB, directories int) *node {
	n := withDefaultCounts(newNode(t, 1))
	n.begin(descriptor(1, 1, "", ""), 1)
	rng := rand.NewChaCha8([32]byte{})
	for rev := int64(2); rev < int64(2+directories); rev++ {
		directory := rng.Uint64()
		effects := make([]mvcc.Effect, 100)
		for i := range effects {
			effects[i] = mvcc.Effect{Key: fmt.Appendf(nil, "/data/%016x/%03d", directory, i), Value: make([]byte, 100), Version: 1, Sub: uint32(i)}
			_, _ = rng.Read(effects[i].Value[:50])
		}
		n.apply(1, rev, effects)
	}
	must(t, n.db.Flush())
	return n
}

func withDefaultCounts(n *node) *node {
	var err error
	n.store, err = mvcc.Open(n.db, mvcc.NoHost, mvcc.Options{})
	must(n.t, err)
	return n
}

func (n *node) eventRows() string { return n.rows(mvcc.EventSpan(0, 1<<40)) }

func TestLargeInstallBypassesTheWAL(t *testing.T) {
	const directories = 200
	a, b := loaded(t, directories), withDefaultCounts(newNode(t, 2))
	in := b.take(a.chunks(1))
	in.SortBytes = 256 << 10
	if !in.outline.Complete() {
		t.Error("the versions will be read again")
	}
	must(t, in.Install(b.db, b.store, b.ownRows(in)))
	if logged := b.db.Metrics().WAL.BytesIn; logged > directories*100 {
		t.Errorf("%d bytes of WAL for %d keys", logged, directories*100)
	}
	if in.scratchFiles != 2 || a.eventRows() != b.eventRows() {
		t.Errorf("the revision indexes differ, or %d scratch files are not two", in.scratchFiles)
	}
}

func TestInstallWritesEventsBelowTheThreshold(t *testing.T) {
	a, b := loaded(t, 10), newNode(t, 2)
	a.compact(11)
	b.install(a, 1)
	if rows := strings.Count(b.eventRows(), "\n"); rows != 1000 {
		t.Errorf("%d event rows, want one for each version", rows)
	}
}

// The sender has not removed its garbage yet, so the receiver needs some events below the threshold.
func TestIngestedIndexSurvivesCrashesAndFailures(t *testing.T) {
	for _, fault := range []string{"", "no files", "indexed", "finished"} {
		a, b := pair(t)
		must(t, a.store.SetForgotten(90))
		in := b.take(a.chunks(1))
		in.SortBytes = 256
		var crashed *vfs.MemFS
		in.step = func(step string) {
			switch {
			case step == fault:
				crashed = b.fs.CrashClone(vfs.CrashCloneCfg{})
			case fault == "no files" && step == "ingested":
				in.fs = errorfs.Wrap(b.fs, errorfs.ErrInjected)
			default:
				in.fs = b.fs
			}
		}
		must(t, in.Install(b.db, b.store, b.ownRows(in)))
		if fault == "indexed" || fault == "finished" {
			b.fs = crashed
			b.crash()
			_, err := Recover(b.db, b.store, []uint64{1, 2})
			must(t, err)
		}
		same(t, a, b, 1, 90, 120, 1, 2)
		a.compact(90)
		b.compact(90)
		same(t, a, b, 1, 90, 120, 1, 2)
	}
}

// BenchmarkCopy sends and installs 500,000 keys.
func BenchmarkCopy(b *testing.B) {
	from := loaded(b, 5000)
	for b.Loop() {
		withDefaultCounts(newNode(b, 2)).install(from, 1)
	}
}

// A new member installs several ranges at once, and at first has one run of counts for all of them.
func TestInstallDoesNotCountItsNeighbour(t *testing.T) {
	a, b := newNode(t, 1), newNode(t, 2)
	a.begin(descriptor(1, 1, "", "m"), 1)
	a.begin(descriptor(2, 1, "m", ""), 1)
	for rev := int64(2); rev < 1000; rev++ {
		a.write(1, rev, put(fmt.Sprint("a", rev), "v", 0))
	}
	a.write(2, 1000, put("p", "v", 0))
	large := b.incoming("large")
	for _, c := range a.chunks(1) {
		must(t, large.Take(c))
	}
	large.step = func(step string) {
		if step != "ingested" {
			return
		}
		before := b.db.Metrics().WAL.BytesIn
		b.install(a, 2)
		if logged := b.db.Metrics().WAL.BytesIn - before; logged > 1000 {
			t.Errorf("the counts of one key take %d bytes", logged)
		}
	}
	must(t, large.Install(b.db, b.store, b.ownRows(large)))
	must(t, b.db.Flush())
	b.crash()
	same(t, a, b, 1, 998, 1000)
	same(t, a, b, 2, 998, 1000)
}
