//go:build unix

package mvcc

import (
	"fmt"
	"math/rand/v2"
	"syscall"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// listShape is a history that a list has to get through.
type listShape struct {
	name             string
	keys, valueBytes int
	// versions is the number of puts of key i, and dead whether it is deleted after them.
	versions func(i int) int
	dead     func(i int) bool
}

var listShapes = []listShape{
	{"ordinary", 5000, 256, func(i int) int { return 1 + i%3 }, nil},
	{"versions", 5000, 256, func(int) int { return 60 }, nil},
	{"large", 1000, 2048, func(int) int { return 60 }, nil},
	{"behind", 300_100, 16, func(int) int { return 1 }, func(i int) bool { return i < 300_000 }},
	{"among", 300_100, 16, func(int) int { return 1 }, func(i int) bool { return i%3001 != 1500 }},
}

// write stores the history, with the newest part in a memtable, and returns its last revision.
func (shape listShape) write(b *testing.B) (*Store, int64) {
	opts := EngineOptions(vfs.NewMem())
	opts.Logger, opts.CacheSize, opts.MemTableSize = quietLogger{b}, 256<<20, 16<<20
	opts.Experimental.SpanPolicyFunc = SeparationSpans
	opts.Experimental.ValueSeparationPolicy = func() pebble.ValueSeparationPolicy {
		return pebble.ValueSeparationPolicy{Enabled: true, MinimumSize: LargeRowBytes, MaxBlobReferenceDepth: 1000, TargetGarbageRatio: 0.3}
	}
	db, err := pebble.Open("db", opts)
	if err != nil {
		b.Fatal(err)
	}
	b.Cleanup(func() { _ = db.Close() })
	s, err := Open(db, NoHost, Options{})
	if err != nil {
		b.Fatal(err)
	}
	rev, batch := int64(1), db.NewBatch()
	commit := func() {
		if err := batch.Commit(pebble.NoSync); err != nil {
			b.Fatal(err)
		}
		batch = db.NewBatch()
	}
	apply := func(i int, e Effect) {
		rev++
		e.Key = fmt.Appendf(nil, "/registry/pods/pod-%07d", i)
		if err := s.Apply(batch, rev, []Effect{e}); err != nil {
			b.Fatal(err)
		}
		if batch.Count() > 500 {
			commit()
		}
	}
	value, random := make([]byte, shape.valueBytes), rand.NewChaCha8([32]byte{1})
	for version, before := 1, int64(0); rev > before; version++ {
		before = rev
		for i := range shape.keys {
			if version <= shape.versions(i) {
				_, _ = random.Read(value) // never fails
				apply(i, Effect{Value: value, Version: int64(version), CreateRevision: int64(i) + 2})
			}
		}
	}
	for i := range shape.keys {
		if shape.dead != nil && shape.dead(i) {
			apply(i, Effect{Tombstone: true})
		}
	}
	commit()
	return s, rev
}

func awaitIdleEngine(b *testing.B, db *pebble.DB) {
	tick, deadline := time.NewTicker(10*time.Millisecond), time.After(time.Minute)
	defer tick.Stop()
	for m := db.Metrics(); m.Compact.NumInProgress+m.Flush.NumInProgress > 0; m = db.Metrics() {
		select {
		case <-tick.C:
		case <-deadline:
			b.Fatal("the engine is still compacting")
		}
	}
}

func processCPU(b *testing.B) time.Duration {
	var usage syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &usage); err != nil {
		b.Fatal(err)
	}
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
}

// BenchmarkListOverHistory lists all live keys, first as the writes left the engine and then from
// one level of SSTables. It reports CPU time, which other load on the machine changes little.
func BenchmarkListOverHistory(b *testing.B) {
	for _, shape := range listShapes {
		b.Run(shape.name, func(b *testing.B) {
			s, rev := shape.write(b)
			list := func(name string, rev int64, keysOnly bool, prepare func()) {
				awaitIdleEngine(b, s.db)
				b.Run(name, func(b *testing.B) {
					before := processCPU(b)
					for b.Loop() {
						if prepare != nil {
							prepare()
						}
						v, err := s.View(rev)
						if err != nil {
							b.Fatal(err)
						}
						resp, err := EvaluateRange(v, &Request{Range: &pb.RangeRequest{Key: []byte("/"), RangeEnd: []byte("0"), KeysOnly: keysOnly}}, nil)
						if err != nil || len(resp.Kvs) == 0 {
							b.Fatal(resp, err)
						}
						if err := v.Close(); err != nil {
							b.Fatal(err)
						}
					}
					b.ReportMetric(float64((processCPU(b)-before).Microseconds())/float64(b.N), "cpu-µs/op")
				})
			}
			for _, layout := range []string{"written", "merged"} {
				if layout == "merged" {
					if err := s.db.Compact(b.Context(), []byte{0}, []byte{0xff}, false); err != nil {
						b.Fatal(err)
					}
				}
				list(layout+"/values", rev, false, nil)
				list(layout+"/keys", rev, true, nil)
				if shape.dead == nil {
					list(layout+"/old", rev/2, false, nil)
				}
				// Each new GC threshold drops the key lists. These are too low to affect anything else.
				list(layout+"/first", rev, false, func() { s.counts.index.ForgetSpan(nil, nil, s.GC.Thresholds().Lowest) })
				if layout == "merged" {
					s.recent.clear()
					list(layout+"/uncached", rev, false, nil)
				}
			}
		})
	}
}
