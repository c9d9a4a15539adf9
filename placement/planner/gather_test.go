package planner

import (
	"testing"
	"time"
)

// rest makes moves until there is none, with the sequencer on node 2 at this utilization.
func (c *cluster) rest(t *testing.T, after time.Duration, percent int) string {
	t.Helper()
	for c.now = c.now.Add(after); ; {
		c.plan.ObserveSequencer(c.now, 2, percent)
		m := c.look(time.Second)
		if m == (Move{}) {
			return c.counts()
		}
		c.carry(t, m)
	}
}

func TestLeadersGatherUntilTheSequencersNodeIsBusy(t *testing.T) {
	c := newCluster(4, 4, 4)
	for _, step := range []struct {
		name    string
		after   time.Duration
		percent int
		want    string
	}{
		{"just started", 0, 5, "[4 4 4]"},
		{"idle", time.Minute, 5, "[0 12 0]"},
		{"loaded", time.Minute, 59, "[0 12 0]"},
		{"busy", time.Minute, 60, "[4 4 4]"},
		{"relieved by the spreading", time.Hour, 30, "[4 4 4]"},
		{"idle for a moment", time.Minute, 5, "[4 4 4]"},
		{"idle for long", quietTime, 5, "[0 12 0]"},
	} {
		if got := c.rest(t, step.after, step.percent); got != step.want {
			t.Fatalf("%s: %s, want %s", step.name, got, step.want)
		}
	}
}

func TestLeadersGatherWhereTheyCan(t *testing.T) {
	few, larger, leaving := newCluster(2, 0, 0), newCluster(12, 0, 0, 0), newCluster(12, 0, 0)
	for id := range uint64(12) { // half of the ranges have no replica on the sequencer's node
		larger.replicas[id+1] = []uint64{1, 2 + id%2, 4}
	}
	leaving.loads[2].Leaving = true
	for want, c := range map[string]*cluster{"[0 2 0]": few, "[2 6 2 2]": larger, "[6 0 6]": leaving} {
		c.look(0)
		if got := c.rest(t, time.Minute, 0); got != want {
			t.Errorf("%s, want %s", got, want)
		}
	}
}

func TestOnlyFastRangesGather(t *testing.T) {
	for fast, want := range map[uint64]string{0: "[3 3 3 3]", 6: "[2 6 2 2]"} {
		c := newCluster(0, 12, 0, 0)
		for id := range uint64(12) {
			if c.replicas[id+1] = []uint64{1, 2, 3, 4}; id < fast {
				c.replicas[id+1] = []uint64{1, 2, 3}
			}
		}
		c.plan.GatherOnlyFast([]uint64{1, 2, 3})
		c.look(0)
		if got := c.rest(t, time.Minute, 0); got != want {
			t.Errorf("%d fast ranges: %s, want %s", fast, got, want)
		}
	}
}
