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
	// published is what the cuts of all servers have said.
	published news
}

// news has the highest epoch of each range and the highest floor of each tenant in some cuts.
type news struct {
	epochs map[uint64]uint64
	floors map[uint64]int64
}

func newNews() news { return news{map[uint64]uint64{}, map[uint64]int64{}} }

func (n news) add(cut *placementpb.Cut) {
	for _, d := range cut.Descriptors {
		n.epochs[d.RangeId] = max(n.epochs[d.RangeId], d.Epoch)
	}
	for _, id := range cut.Removed {
		delete(n.epochs, id)
	}
	for _, f := range cut.Floors {
		n.floors[f.Tenant] = max(n.floors[f.Tenant], f.Revision)
	}
}

// covers fails if a server that has just got a cut lacks what another was told before.
func (n news) covers(published news) error {
	if !maps.Equal(n.epochs, published.epochs) {
		return fmt.Errorf("a cut leaves a server with the epochs %v, while others have %v (R6)", n.epochs, published.epochs)
	}
	if !maps.Equal(n.floors, published.floors) {
		return fmt.Errorf("a cut leaves a server with the floors %v, while others have %v (R15)", n.floors, published.floors)
	}
	return nil
}

// subscription is what a server's cuts have said.
type subscription struct {
	marks map[uint64]int64
	scope []uint64
	told  news
}

// sent takes a message of the sequencer to a server.
func (a *cutAudit) sent(to uint64, m *placementpb.FromSequencer) error {
	g, cut := m.GetGrant(), m.GetCut()
	if g == nil && cut == nil {
		return nil
	}
	if m.Epoch != a.epoch {
		*a = cutAudit{m.Epoch, map[uint64]int64{}, map[uint64]*subscription{}, newNews()}
	}
	if g != nil {
		a.granted[g.RangeId] = max(a.granted[g.RangeId], g.First)
		return nil
	}
	if cut.First {
		a.subscriptions[to] = &subscription{marks: map[uint64]int64{}, told: newNews()}
		maps.Copy(a.subscriptions[to].told.floors, a.published.floors) // It leaves out those of removed tenants.
		clear(a.published.epochs)
	}
	a.published.add(cut)
	if s := a.subscriptions[to]; s != nil {
		s.told.add(cut)
		return errors.Join(s.check(cut, a.granted), s.told.covers(a.published))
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
