package txn

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

func TestLatchesAllAtOnce(t *testing.T) {
	type step struct {
		do   func(*Coordinator) []Action
		want string
	}
	given := func(i int, want string) step {
		return step{func(c *Coordinator) []Action { return c.LatchedAt(i, Latch{Term: 1}) }, want}
	}
	rejected := func(i int, why Refusal, want string) step {
		return step{func(c *Coordinator) []Action { return c.LatchedAt(i, Latch{Err: errors.New("no"), Refusal: why}) }, want}
	}
	for name, steps := range map[string][]step{
		"in any order":     {given(2, ""), given(0, ""), given(1, "evaluate")},
		"a conflict":       {given(2, ""), rejected(0, Passing, "unlatch r3@1 end again"), given(1, "unlatch r2@1")},
		"a split":          {rejected(1, Stale, "end again"), rejected(0, Passing, ""), given(2, "unlatch r3@1")},
		"a final error":    {given(0, ""), rejected(1, Final, "unlatch r1@1 end refused")},
		"the caller left":  {given(1, ""), {(*Coordinator).Cancel, "unlatch r2@1"}, given(0, "unlatch r1@1")},
		"left, evaluating": {given(0, ""), given(1, ""), given(2, "evaluate"), {(*Coordinator).Cancel, "unlatch r3@1 unlatch r2@1 unlatch r1@1"}},
	} {
		c := New(&placementpb.TxnID{NodeId: 1, Number: 1}, []Participant{
			{RangeID: 1, Epoch: 1, End: []byte("b")}, {RangeID: 2, Epoch: 1, Start: []byte("b"), End: []byte("c")}, {RangeID: 3, Epoch: 1, Start: []byte("c")}})
		for i, s := range append([]step{{(*Coordinator).StartAll, "latch r1@1 latch r2@1 latch r3@1"}}, steps...) {
			var got []string
			for _, a := range s.do(c) {
				got = append(got, a.Kind.String())
				if a.Participant != nil {
					got = append(got, a.Participant.String())
				} else if a.Kind == ActEnd {
					got = append(got, fmt.Sprint(a.Outcome.Verdict))
				}
			}
			if text := strings.Join(got, " "); text != s.want {
				t.Errorf("%s, step %d: %q, want %q", name, i, text, s.want)
			}
		}
	}
}
