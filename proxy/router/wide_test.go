package router

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/cockroachdb/datadriven"

	"github.com/hawser-kv/hawser/proto/rangepb"
)

func TestAWideTransactionAsksForItsLatchesInAWindow(t *testing.T) {
	const ranges = 3 * latchesAtOnce
	var body strings.Builder
	for i := range ranges {
		fmt.Fprintf(&body, "r%d [k%05d,k%05d)\n", 1000+i, i, i+1)
	}
	for _, refused := range []int{-1, latchesAtOnce} {
		s := beginScript(t, &datadriven.TestData{Input: body.String(), CmdArgs: []datadriven.CmdArg{{Key: "at-once"}}}, 1)
		for i := 0; s.state == "latching"; i++ {
			if asked := strings.Count(s.out.String(), "latch r"); asked != min(i+latchesAtOnce, ranges) {
				t.Fatalf("%d requests after %d answers", asked, i)
			}
			var answer rangepb.LatchAnswer
			if i == refused {
				answer.Err = errors.New("no latch")
			}
			s.latches[uint64(1000+i)](answer)
		}
		want, unlatched := "evaluating", 0
		if refused >= 0 {
			want, unlatched = "ended", refused+latchesAtOnce-1
		}
		if got := strings.Count(s.out.String(), "unlatch"); s.state != want || got != unlatched {
			t.Errorf("%s with %d latches given back, want %s with %d", s.state, got, want, unlatched)
		}
	}
}

// unresolved are ranges that resolve nothing.
type unresolved struct{ Ranges }

func (unresolved) Await(uint64, uint64, int64, func(error)) {}

func TestAWideReadNudgesFewRangesAtATime(t *testing.T) {
	var boundaries []string
	for i := range 2 * nudgesAtOnce {
		boundaries = append(boundaries, fmt.Sprintf("k%05d", i))
	}
	w := newWorld(t, 1, boundaries...)
	w.sendCut()
	w.router.cfg.Ranges = unresolved{w.router.cfg.Ranges}
	o := w.start(get("k", "l"))
	for len(w.nudged) == 0 && !o.done {
		w.step()
	}
	if len(w.nudged) != nudgesAtOnce {
		t.Errorf("%d ranges were nudged", len(w.nudged))
	}
}
