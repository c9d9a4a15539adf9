package stats

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"github.com/hawser-kv/hawser/internal/durable"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

const (
	filledKeys        = 10_000
	filledBucketBytes = 64 << 10
	roundTime         = (roundTicks + 2) * time.Second
)

// filled has two ranges with two versions of each key, and a checkpoint of them.
func filled(t *testing.T, bucketBytes int64) *fixture {
	f := newFixture(t, bucketBytes)
	f.Split([]byte("05000"), func() {})
	for i := range 2 * filledKeys {
		f.put(fmt.Sprintf("%05d", i%filledKeys), 200)
	}
	f.pass(2 * roundTime)
	return f
}

func (f *fixture) putAnywhere(n int) {
	random := rand.New(rand.NewPCG(uint64(f.rev), 0))
	for range n {
		f.put(fmt.Sprintf("%05d", random.IntN(filledKeys)), 200)
	}
}

func TestAStartScansOnlyWhatItsCheckpointLacks(t *testing.T) {
	const all = filledKeys + 1
	for name, c := range map[string]struct {
		before  func(*fixture)
		scanned int
	}{
		"stop":                {func(f *fixture) { f.putAnywhere(5000); f.m.Stop() }, 0},
		"crash":               {func(f *fixture) { f.putAnywhere(1000) }, 0},
		"crash after a split": {func(f *fixture) { f.Split([]byte("07000x"), func() {}) }, 200},
		"crash long after a compaction": {func(f *fixture) {
			f.compact()
			f.putAnywhere(5000)
			f.pass(2 * roundTime)
		}, 0},
		"stop before the scans of a compaction": {func(f *fixture) { f.compact(); f.m.Stop() }, all},
		"compaction of unsaved events": {func(f *fixture) {
			f.compact()
			f.pass(2 * roundTime)
			f.put("new", 500<<10)
			f.compact()
		}, all + 1},
		"long run of a release without checkpoints": {func(f *fixture) { f.putAnywhere(replayStepRows + 100) }, all},
		"full disk": {func(f *fixture) {
			f.refusal = errors.New("full")
			f.putAnywhere(1000)
			f.pass(roundTime)
		}, 0},
		"crash during a snapshot": {func(f *fixture) {
			f.installing = true
			f.commit(f.putEffect("00007", 500<<10))
			f.pass(roundTime)
		}, 200},
		"corrupt bucket":   {func(f *fixture) { must(f.t, f.db.Set(durable.NodeKey("sizes/"), []byte("corrupt"), pebble.NoSync)) }, 200},
		"corrupt revision": {func(f *fixture) { must(f.t, f.db.Set(durable.NodeKey("sizes"), []byte("corrupt"), pebble.NoSync)) }, all * 102 / 100},
	} {
		t.Run(name, func(t *testing.T) {
			f := filled(t, filledBucketBytes)
			c.before(f)
			f.refusal, f.installing = nil, false
			for _, most := range []int{c.scanned * 102 / 100, 0} {
				f.scanned = 0
				f.restart(filledBucketBytes)
				f.pass(2 * roundTime)
				f.checkSizes(0.01)
				if f.scanned > most {
					t.Errorf("scanned %d keys, want at most %d", f.scanned, most)
				}
			}
		})
	}
}

func TestWritesDuringAReplayCountOnce(t *testing.T) {
	f := filled(t, 1<<20)
	f.putAnywhere(500)
	f.restart(1 << 20)
	f.scanned = 0
	f.put("00007", 50<<10)
	tell := f.commit(f.putEffect("07000", 50<<10))
	f.put("00008", 50<<10)
	f.pass(time.Second)
	tell()
	f.pass(time.Second)
	f.checkSizes(0.01)
	if f.scanned > 0 {
		t.Errorf("scanned %d keys", f.scanned)
	}
}

func TestCrashInTheMiddleOfARoundLosesNoEvent(t *testing.T) {
	f := filled(t, 1500)
	for i := range filledKeys {
		f.delete(fmt.Sprintf("%05d", i))
	}
	for writes := f.writes; f.writes == writes; {
		f.pass(time.Second)
	}
	if len(f.m.checkpoint.pending) == 0 {
		t.Fatal("the round took one write")
	}
	f.restart(1500)
	f.pass(time.Second)
	for i, b := range f.m.In(rangepb.Span{}) {
		if b.Versions == 0 || b.Versions%3 != 0 || b.Garbage != b.Versions || b.Latest <= f.rev-filledKeys {
			t.Fatalf("bucket %d: %+v", i, b)
		}
	}
}

func TestTicksVisitOnlyTheBucketsThatChange(t *testing.T) {
	for _, bucketBytes := range []int64{filledBucketBytes, filledBucketBytes / 10} {
		f := filled(t, bucketBytes)
		visited := &f.m.sizes.mu.visited
		*visited, f.writes = 0, 0
		f.pass(time.Minute)
		if *visited != 0 || f.writes != 0 {
			t.Errorf("an idle minute visited %d buckets and wrote %d times", *visited, f.writes)
		}
		f.put("00007", 1)
		f.pass(time.Minute)
		if *visited != 2 || f.writes != 1 {
			t.Errorf("a put visited %d buckets and wrote %d times", *visited, f.writes)
		}
	}
}
