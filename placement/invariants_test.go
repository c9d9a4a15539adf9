package placement

import (
	"strings"
	"testing"

	"github.com/hawser-kv/hawser/internal/clock"
	"github.com/hawser-kv/hawser/placement/meta"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

func TestComparisonOfStatesNamesTheFirstDifference(t *testing.T) {
	if difference := compareStates(meta.New(), meta.New()); difference != "" {
		t.Errorf("two new states differ: %s", difference)
	}
	for want, change := range map[string]func(*meta.State){
		"header":        func(s *meta.State) { s.Bound++ },
		"dates":         func(s *meta.State) { s.Times = clock.Marks{{Revision: 2, UnixMs: 1}} },
		"moving tenant": func(s *meta.State) { s.Moves[7] = &placementpb.FollowState{} },
	} {
		inMemory := meta.New()
		change(inMemory)
		if difference := compareStates(inMemory, meta.New()); !strings.HasPrefix(difference, "the memory has the "+want) {
			t.Errorf("a change of the %s gives %q", want, difference)
		}
	}
}
