package sequencer

import (
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

func splitAt(key string, automatic bool) *placementpb.ToSequencer {
	return &placementpb.ToSequencer{Body: &placementpb.ToSequencer_Split{Split: &placementpb.SplitRequest{
		Id: 1, Key: []byte(key), Automatic: automatic, Permit: placementpb.Unchecked}}}
}

func TestManualSplitPinsAnAutomaticBoundary(t *testing.T) {
	for _, automatic := range []bool{true, false} {
		for _, when := range []string{"before the merge", "before a failover", "during the merge"} {
			m := newElasticModel(t, 1, 3, 3, 1)
			m.set(0, &placementpb.Settings{MergeAfterMs: proto.Uint64(1)})
			m.ask(splitAt("m", true))
			merging := func() bool {
				m.reportStores(0)
				return m.seq.directory.get(2).merging()
			}
			if when == "during the merge" {
				m.until("the start of the merge", merging)
			}
			if r := m.ask(splitAt("m", automatic)).GetSplit(); r.GetReason() != placementpb.RefusalReason_REFUSAL_REASON_BOUNDARY_EXISTS {
				t.Fatalf("the second split: %v", r)
			}
			if when == "before a failover" {
				m.seq.StepDown()
				m.lead()
				m.settle()
			}
			attempted := false
			for range mergeTicks {
				attempted = merging() || attempted
				m.tick()
			}
			if attempted != automatic {
				t.Errorf("split %s, automatic=%t: merge attempted=%t", when, automatic, attempted)
			}
			if !proto.Equal(m.state.Range(2).Desc, m.ranges[2]) {
				t.Errorf("the directory has %v, and the replicas have %v", m.state.Range(2).Desc, m.ranges[2])
			}
		}
	}
}

func TestManualSplitThatWaitedBehindAnAutomaticOnePinsItsBoundary(t *testing.T) {
	m := newElasticModel(t, 1, 3, 3, 1)
	m.set(0, &placementpb.Settings{MergeAfterMs: proto.Uint64(1)})
	if m.seq.directory.get(1).open {
		t.Fatal("the splits would not wait")
	}
	m.send(1, splitAt("m", true))
	m.ask(splitAt("m", false))
	for range mergeTicks {
		m.reportStores(0)
		if m.tick(); m.seq.directory.get(2).merging() {
			t.Fatal("the planner merges the ranges")
		}
	}
}
