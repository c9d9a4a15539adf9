package simulation

import (
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

// cutAudit checks that the cuts of one sequencer name all grants of the ranges that they speak for (R6).
type cutAudit struct {
	epoch uint64
	// granted has the first revision of each range's last grant.
	granted map[uint64]int64
	// subscriptions are by server.
	subscriptions map[uint64]*subscription
}

// subscription is what a server's cuts have said.
type subscription struct {
	marks map[uint64]int64
	scope []uint64
}

// sent takes a message of the sequencer to a server.
func (a *cutAudit) sent(to uint64, m *placementpb.FromSequencer) error {
	g, cut := m.GetGrant(), m.GetCut()
	if g == nil && cut == nil {
		return nil
	}
	if m.Epoch != a.epoch {
		*a = cutAudit{m.Epoch, map[uint64]int64{}, map[uint64]*subscription{}}
	}
	if g != nil {
		a.granted[g.RangeId] = max(a.granted[g.RangeId], g.First)
		return nil
	}
	if cut.First {
		a.subscriptions[to] = &subscription{marks: map[uint64]int64{}}
	}
	if s := a.subscriptions[to]; s != nil {
		return s.check(cut, a.granted)
	}
	return nil
}

func (s *subscription) check(cut *placementpb.Cut, granted map[uint64]int64) error {
	for _, mark := range cut.Marks {
		s.marks[mark.RangeId] = mark.Revision
	}
	for _, id := range cut.Removed {
		delete(s.marks, id)
	}
	if cut.Scope != nil {
		if s.scope = cut.Scope.Ranges; cut.Partial {
			return errors.New("a partial cut confirms a scope (R6)")
		}
	}
	for _, id := range slices.Sorted(maps.Keys(s.marks)) {
		if g := granted[id]; s.marks[id] < g && g <= cut.Revision && (!cut.Partial || slices.Contains(s.scope, id)) {
			return fmt.Errorf("the cut of revision %d leaves range %d at %d, although it was granted %d (R6)", cut.Revision, id, s.marks[id], g)
		}
	}
	return nil
}
