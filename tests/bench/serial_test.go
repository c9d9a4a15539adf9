package main

import (
	"maps"
	"testing"
	"time"
)

func TestSamplesCountForTheirStages(t *testing.T) {
	got, err := stageTimes(`Duration: 3s, Total samples = 310ms (10.33%)
-----------+-----------
    worker:  ranges
      10ms   hawser/placement.(*Service).receive
             hawser/placement.(*Service).unlockAndDeliver
             hawser/range/store.(*shard).work
-----------+-----------
    worker:  meta
      20ms   hawser/placement.(*Service).unlockAndDeliver
             hawser/placement.(*Member).Drive
             hawser/range/store.(*shard).work
-----------+-----------
    worker:  ranges
      40ms   pebble/v2/record.(*LogWriter).flushLoop
-----------+-----------
    worker:  ranges
      80ms   pebble/v2.(*commitPipeline).prepare
             hawser/range/store.(*shard).work
-----------+-----------
     160ms   runtime.gcBgMarkWorker
-----------+-----------
`)
	const ms = time.Millisecond
	want := map[string]time.Duration{"range workers us": 90 * ms, "sequencer worker us": 20 * ms, "sequencer lock us": 10 * ms, "WAL writer us": 120 * ms}
	if err != nil || !maps.Equal(got, want) {
		t.Errorf("got %v (%v), want %v", got, err, want)
	}
}
