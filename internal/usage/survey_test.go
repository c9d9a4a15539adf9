package usage

import (
	"errors"
	"fmt"
	"testing"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/tests/support/bubble"
)

// planOf returns node 3's plan for ranges with these voters. Node 1 is silent.
func planOf(voters ...[]uint64) *Plan {
	p := &Plan{cluster: &Survey{NodeID: 3, Silent: func(node uint64) bool { return node == 1 }}, position: map[uint64]int{}}
	for i, nodes := range voters {
		d := &rangepb.RangeDescriptor{RangeId: uint64(i), Epoch: 1}
		for _, node := range nodes {
			d.Replicas = append(d.Replicas, &rangepb.Replica{NodeId: node})
		}
		p.add(i, rangepb.Span{}, []*rangepb.RangeDescriptor{d})
	}
	return p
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
				Ask: func(_ *background.Task, node uint64, _ []*Part) (Verdict, error) {
					got += fmt.Sprint(node)
					if v, ok := verdicts[node]; ok {
						return v, nil
					}
					return 0, errors.New("down")
				},
				Take: func(v Verdict, _ int, _ *Part) Verdict { return v },
			}
			background.Run(t.Context(), func(task *background.Task) {
				left, err := rounds.Run(task, planOf([]uint64{1, 2, 3}).Parts)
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
	p := planOf([]uint64{4}, []uint64{2, 4}, []uint64{4, 3}, []uint64{1}, []uint64{1, 5})
	p.Concentrate()
	for i, want := range []uint64{4, 4, 3, 1, 5} {
		if got, _ := p.Parts[i].voter(nil); got != want {
			t.Errorf("part %d begins with node %d, want %d", i, got, want)
		}
	}
}

func TestConfirmNeedsOneEpochOfEachRange(t *testing.T) {
	p, answer := planOf(nil, nil), &placementpb.QueryAnswer{Revision: 7, Marks: []int64{5, 9}}
	if !p.confirm(answer) || p.Parts[0].Resolve != 5 || p.Parts[1].Resolve != 7 {
		t.Errorf("the parts need revisions %d and %d, want 5 and 7", p.Parts[0].Resolve, p.Parts[1].Resolve)
	}
	p.add(2, rangepb.Span{}, []*rangepb.RangeDescriptor{{RangeId: 1, Epoch: 2}})
	if p.confirm(answer) {
		t.Error("a plan with two epochs of a range is confirmed")
	}
}
