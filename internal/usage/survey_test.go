package usage

import (
	"errors"
	"fmt"
	"slices"
	"testing"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/tests/support/bubble"
)

// node3 is a survey by that node. Node 1 is silent.
var node3 = Survey{NodeID: 3, Silent: func(node uint64) bool { return node == 1 }}

// plan has node 3 plan a subject for each range. The sequencer has the revision 7, and the marks 5 and 9.
func plan(t *testing.T, ranges ...*rangepb.RangeDescriptor) (parts []*Part, answer *placementpb.QueryAnswer) {
	s := node3
	s.Ranges = func(rangepb.Span) (next []*rangepb.RangeDescriptor) {
		next, ranges = ranges[:1], ranges[1:]
		return next
	}
	s.Query = func(_ []*placementpb.RangeEpoch, done func(*placementpb.QueryAnswer, error)) func() {
		done(&placementpb.QueryAnswer{Revision: 7, Marks: []int64{5, 9}}, nil)
		return func() {}
	}
	background.Run(t.Context(), func(task *background.Task) {
		parts, answer = s.Plan(task, background.Forever, slices.Repeat([][]rangepb.Span{{{}}}, len(ranges))...)
	})
	return parts, answer
}

// partsOf returns node 3's parts for ranges with these voters.
func partsOf(t *testing.T, voters ...[]uint64) []*Part {
	var ranges []*rangepb.RangeDescriptor
	for i, nodes := range voters {
		d := &rangepb.RangeDescriptor{RangeId: uint64(i), Epoch: 1}
		for _, node := range nodes {
			d.Replicas = append(d.Replicas, &rangepb.Replica{NodeId: node})
		}
		ranges = append(ranges, d)
	}
	parts, _ := plan(t, ranges...)
	return parts
}

// A node without a verdict fails. An unanswered part is run once more, for stale answers.
func TestOrderOfCalls(t *testing.T) {
	for want, verdicts := range map[string]map[uint64]Verdict{
		"3":           {3: Done},
		"333333332":   {3: Behind, 2: Done},
		"321":         {3: Next, 1: Done},
		"321 stale 2": {2: Next},
	} {
		bubble.Test(t, func(t *testing.T) {
			var got string
			rounds := Rounds[Verdict]{
				Ask: func(_ *background.Task, node uint64, _ []*Part) ([]Verdict, error) {
					got += fmt.Sprint(node)
					if v, ok := verdicts[node]; ok {
						return []Verdict{v}, nil
					}
					return nil, errors.New("down")
				},
				Take: func(v Verdict, _ *Part) Verdict { return v },
			}
			background.Run(t.Context(), func(task *background.Task) {
				left, err := rounds.Run(task, partsOf(t, []uint64{1, 2, 3}))
				if len(left) > 0 {
					got += " stale "
					_, err = rounds.RunStale(task, left)
				}
				if err != nil || got != want {
					t.Errorf("asked %q, want %q; error %v", got, want, err)
				}
			})
		})
	}
}

func TestConcentratePrefersThisNodeAndThenBusyOnes(t *testing.T) {
	parts := partsOf(t, []uint64{4}, []uint64{2, 4}, []uint64{4, 3}, []uint64{1}, []uint64{1, 5})
	node3.Concentrate(parts)
	for i, want := range []uint64{4, 4, 3, 1, 5} {
		if got, _ := parts[i].voter(nil); got != want {
			t.Errorf("part %d begins with node %d, want %d", i, got, want)
		}
	}
}

func TestConfirmNeedsOneEpochOfEachRange(t *testing.T) {
	ranges := []*rangepb.RangeDescriptor{{RangeId: 0, Epoch: 1}, {RangeId: 1, Epoch: 1}, {RangeId: 1, Epoch: 2}}
	if parts, answer := plan(t, ranges[:2]...); answer == nil || parts[0].Resolve != 5 || parts[1].Resolve != 7 {
		t.Errorf("the parts need revisions %d and %d, want 5 and 7", parts[0].Resolve, parts[1].Resolve)
	}
	if _, answer := plan(t, ranges...); answer != nil {
		t.Error("a plan with two epochs of a range is confirmed")
	}
}
