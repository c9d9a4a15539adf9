package simulation

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

// notFelt is how long clients may wait at most when leaders move on purpose.
const notFelt = 200 * time.Millisecond

// startCalm returns a calm world of three nodes with some ranges. Over each node clients
// write to each range, and to two at once.
func startCalm(t *testing.T) *calm {
	t.Helper()
	c, err := newCalm(1, 3)
	must(t, err)
	t.Cleanup(func() { must(t, c.close()) })
	first := c.nodes[0].core
	must(t, c.until("the start", 10*time.Second, func() bool { return first.Router.Directory() != nil }))
	for _, key := range []string{"b", "c", "d"} {
		var split *placementpb.SplitResult
		startSplit(first.Router, first.Client, []byte(key), func(r *placementpb.SplitResult, err error) {
			must(t, err)
			split = r
		})
		must(t, c.until("a split", 5*time.Second, func() bool { return split != nil }))
	}
	for _, n := range c.nodes {
		for _, keys := range []string{"a", "b", "c", "d", "ac"} {
			var names []string
			for _, k := range keys {
				names = append(names, fmt.Sprintf("%c%d-%d", k, n.index, len(keys)))
			}
			c.probe(n, names...)
		}
	}
	must(t, c.pass(3*time.Second))
	longest, answered, errs := c.felt()
	t.Logf("at the start: %d answers, each within %v", answered, longest)
	must(t, errors.Join(errs...))
	return c
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// quiet lets a second pass, which clients must not feel.
func (c *calm) quiet(t *testing.T, what string) {
	t.Helper()
	must(t, c.pass(time.Second))
	longest, answered, errs := c.felt()
	t.Logf("%s: %d answers, each within %v", what, answered, longest)
	must(t, errors.Join(errs...))
	if longest > notFelt || answered == 0 {
		t.Errorf("%s: clients waited for %v; %d answers", what, longest, answered)
	}
}

// TestTransfersAreNotFelt: when the leader of a range moves on purpose no client sees an
// error, and none waits for long.
func TestTransfersAreNotFelt(t *testing.T) {
	if testing.Short() {
		t.Skip("make test-long runs it")
	}
	c := startCalm(t)
	c.quiet(t, "nothing happens")
	led := c.leaders()
	ranges := make([]uint64, 0, len(led))
	for id := range led {
		ranges = append(ranges, id)
	}
	slices.Sort(ranges)
	for _, id := range ranges {
		to := c.nodes[(led[id]+1)%len(c.nodes)]
		moved := false
		c.nodes[led[id]].core.Ranges.Leaders.Transfer(id, to.id(), func(err error) {
			must(t, err)
			moved = true
		})
		c.quiet(t, fmt.Sprintf("range %d moves", id))
		if now := c.leaders(); !moved || now[id] != to.index {
			t.Errorf("range %d: moved %v, to node %d, want %d", id, moved, now[id], to.index)
		}
	}
}

// TestSequencerMovesWithoutErrors: a transaction that is on its way to the sequencer when
// that leaves on purpose is decided by the next one, and its client sees no error.
func TestSequencerMovesWithoutErrors(t *testing.T) {
	c := startCalm(t)
	for i := range 30 {
		from := c.nodes[c.nodes[0].core.Meta.Leader()-1]
		to := c.nodes[(from.index+1)%len(c.nodes)]
		from.core.Placement.Transfer(to.id(), func(err error) { must(t, err) })
		// Each hand-over meets the clients at another point.
		must(t, c.pass(time.Duration(60+i)*time.Millisecond))
		if at := from.core.Meta.Leader(); at != to.id() {
			t.Fatalf("the sequencer is on node %d, want %d", at, to.id())
		}
	}
	c.quiet(t, "the sequencer moves")
}
