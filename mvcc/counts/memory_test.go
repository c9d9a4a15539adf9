package counts

import (
	"runtime"
	"testing"
)

func heapBytes() int64 {
	var m runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&m)
	return int64(m.HeapAlloc)
}

func TestRunsAreChargedTheirHeap(t *testing.T) {
	const runs = 20_000
	before := heapBytes()
	x := New(Options{RunKeys: tailEntries})
	for i := range runs * tailEntries {
		apply(t, x, nil, int64(2+i*5000), Change{Key: key(i), Delta: 1})
	}
	heap := heapBytes() - before
	charged := x.mu.dir.fixedBytes
	t.Logf("a run takes %d bytes, and is charged %d", heap/runs, charged/runs)
	if heap < charged*3/4 || heap > charged*5/4 {
		t.Error("the charge is off by more than a quarter")
	}
}

func TestRunsStepsAndHistoryShareTheirMemory(t *testing.T) {
	const runs, runKeys, memory = 16, 128, 20 << 10
	opts := Options{RunKeys: runKeys, StepKeys: 16, PageRuns: 2}
	s := newAscending(t, runs*runKeys, opts)
	opts.MemoryBytes = memory
	s.mustReopen(opts)
	if got := mustCount(t, s.x, nil, nil, 2, failing{}); got != 1 { // reads all history
		t.Errorf("%d keys, want 1", got)
	}
	for i := runKeys - 1; i < runs*runKeys; i += runKeys {
		if got := mustCount(t, s.x, nil, key(i), 1+runs*runKeys, s.keys); got != int64(i) {
			t.Errorf("%d keys, want %d", got, i)
		}
	}
	var stepped int
	var last *run
	s.x.mu.dir.each(span{}, func(_ *page, r *run, _ []byte) {
		stepped += min(len(r.steps), 1)
		last = r
	})
	if stepped > runs/4 || last.steps == nil {
		t.Errorf("%d runs have steps, and the last one has %d", stepped, len(last.steps))
	}
	if last.hist.entries > runKeys/2 {
		t.Errorf("the runs fill the memory, and the last one keeps %d entries", last.hist.entries)
	}
}
