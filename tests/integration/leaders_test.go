package integration

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/hawser-kv/hawser/cmd/node"
	"github.com/hawser-kv/hawser/placement/planner"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// TestLeadersEvenOut: after a start, when a node has died, and when it is back. Clients write
// all the time, and notice nothing of leaders that move.
func TestLeadersEvenOut(t *testing.T) {
	t.Parallel()
	testLeaderPlacement(t, planner.Config{NoGathering: true}, []int{3, 3, 3}, []int{4, 5})
}

// TestLeadersGather is the same while the sequencer's node never counts as busy.
func TestLeadersGather(t *testing.T) {
	t.Parallel()
	testLeaderPlacement(t, planner.Config{BusyPercent: 1000}, []int{0, 0, 9}, []int{0, 9})
}

func testLeaderPlacement(t *testing.T, plan planner.Config, ofThree, ofTwo []int) {
	plan.Interval, plan.Pause, plan.Calm = 20*time.Millisecond, time.Millisecond, 100*time.Millisecond
	const ranges = 9
	c := testcluster.StartCluster(t, 3, testcluster.Options{
		Splits: strings.Split("b c d e f g h i", " "),
		Tune: func(cfg *node.CoreConfig) {
			cfg.Leaders = plan
		},
	})
	// write writes to all ranges, so that none sleeps, until stop is called.
	write := func(failed func(error)) (stop func()) {
		ctx, cancel := context.WithCancel(t.Context())
		var writing sync.WaitGroup
		for i := range ranges {
			kv := c.Nodes[i%2].Client() // the third node dies
			writing.Go(func() {
				for ctx.Err() == nil {
					if _, err := kv.Put(t.Context(), string(rune('a'+i)), ""); err != nil {
						failed(err)
					}
				}
			})
		}
		return func() {
			cancel()
			writing.Wait()
		}
	}
	even := func(what string, want ...int) {
		t.Helper()
		var got []int
		testcluster.Wait(t, func() string { return fmt.Sprintf("%s: %v lead, want %v", what, got, want) }, func() bool {
			got = nil
			for _, n := range c.Nodes {
				if in := n.Inside(); in != nil {
					got = append(got, len(in.Core().Ranges.Leads()))
				}
			}
			slices.Sort(got)
			return slices.Equal(got, want)
		})
	}
	none := func(err error) { t.Errorf("a write failed: %v", err) }

	stop := write(none)
	even("after the start", ofThree...)
	stop()
	stop = write(func(error) {}) // what was under way at the node has an unknown fate
	c.Nodes[2].Kill()
	even("a node has died", ofTwo...)
	stop()
	stop = write(none)
	c.Nodes[2].Restart()
	even("it is back", ofThree...)
	stop()
}
