package leaders

import (
	"maps"
	"slices"
	"time"

	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/internal/durable"
	"github.com/hawser-kv/hawser/placement/planner"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// maxReturnPause bounds the pause between two attempts to give one group to a preferred voter. It is also how
// long the attempts are remembered after that pause.
const maxReturnPause = time.Minute

// stray is a Raft group that this node leads although its rule prefers other voters.
type stray struct {
	group     uint64
	preferred []uint64
}

// attempts is what a node remembers of a stray.
type attempts struct {
	count uint64
	// next is the earliest time for another, and seen the last look that found the stray.
	next time.Time
	seen uint64
}

// strayLog has the attempts to give groups away. Their pauses double, whether they fail or the group comes back: a
// transfer withholds latches while it waits, and a preferred leader may have a reason of its own to give the group up.
type strayLog struct {
	looks  uint64
	groups map[uint64]attempts
}

// due takes the strays of a look, and returns those whose pauses are over. A new one waits for the next look, so
// that whoever has moved it here sees that succeed.
func (l *strayLog) due(now time.Time, strays []stray) (due []stray) {
	l.looks++
	for _, s := range strays {
		a, known := l.groups[s.group]
		if known && a.seen == l.looks-1 && !now.Before(a.next) {
			due = append(due, s)
		}
		a.seen = l.looks
		l.groups[s.group] = a
	}
	maps.DeleteFunc(l.groups, func(_ uint64, a attempts) bool { return a.seen != l.looks && now.Sub(a.next) > maxReturnPause })
	return due
}

// attempt notes an attempt that begins now, and returns how many came before it.
func (l *strayLog) attempt(now time.Time, group uint64) (earlier uint64) {
	earlier = l.groups[group].count
	pause := min(2*fitnessInterval<<min(earlier, 16), maxReturnPause)
	l.groups[group] = attempts{count: earlier + 1, next: now.Add(pause), seen: l.looks}
	return earlier
}

// returnStrays gives the groups that this node should not lead to preferred voters. It sends nothing while there are none.
func (b *Balancer) returnStrays(t *background.Task) {
	log := strayLog{groups: map[uint64]attempts{}}
	for t.Sleep(t.OnGrid(fitnessInterval)) {
		due := log.due(t.Now(), b.strays())
		if len(due) == 0 || b.Local.Leaving() {
			continue
		}
		loads, ok := b.surveyPreferred(due).await(t)
		if !ok {
			return
		}
		var moves []planner.Move
		for _, s := range due {
			if takers := ready(s.preferred, loads); len(takers) > 0 {
				moves = append(moves, planner.Move{RangeID: s.group, To: inTurn(takers, s.group+log.attempt(t.Now(), s.group))})
			}
		}
		for batch := range slices.Chunk(moves, shedAtOnce) {
			if !t.Parallel(len(batch), func(t *background.Task, i int) { b.returnStray(t, batch[i].RangeID, batch[i].To) }) {
				return
			}
		}
	}
}

// strays returns this node's strays. The meta group is the first.
func (b *Balancer) strays() (strays []stray) {
	members := b.Members()
	if !slices.ContainsFunc(members.Rules().GetRules(), (*placementpb.Rule).HasLabels) {
		return nil
	}
	consider := func(group uint64, start []byte, voters []uint64) {
		if preferred := preferredOf(members, start, voters); len(preferred) > 0 && !slices.Contains(preferred, b.NodeID) {
			strays = append(strays, stray{group, preferred})
		}
	}
	if b.Sequencer() == b.NodeID {
		consider(durable.MetaGroupID, nil, b.MetaVoters())
	}
	for _, r := range b.Leads() {
		desc := b.Descriptor(r.RangeId)
		consider(r.RangeId, desc.GetStart(), nodesOf(desc.Voters()))
	}
	return strays
}

// surveyPreferred returns a survey of the nodes that may take the strays.
func (b *Balancer) surveyPreferred(strays []stray) Survey {
	survey := b.Survey
	survey.Members = func() []*placementpb.Node {
		return slices.DeleteFunc(slices.Clone(b.Members().GetNodes()), func(n *placementpb.Node) bool {
			return !slices.ContainsFunc(strays, func(s stray) bool { return slices.Contains(s.preferred, n.NodeId) })
		})
	}
	return survey
}

// returnStray transfers a stray. If that fails, a later look finds it again.
func (b *Balancer) returnStray(t *background.Task, group, to uint64) {
	err := background.AwaitErr(t, b.transferTimeout(), func(done func(error)) func() {
		if group == durable.MetaGroupID {
			b.TransferSequencer(to, done)
		} else {
			b.Local.Transfer(group, to, done)
		}
		return nil
	})
	b.Logger.Debug("moving a leader to a preferred member", zap.Uint64("group", group), zap.Stringer("to", placementpb.NodeID(to)), zap.Error(err))
}

// preferredOf returns those of some nodes that the rule of a key prefers.
func preferredOf(members *placementpb.NodeList, key []byte, nodes []uint64) []uint64 {
	rule := members.Rules().For(key)
	return slices.DeleteFunc(slices.Clone(nodes), func(id uint64) bool { return !rule.Prefers(members.Get(id)) })
}

// ready returns those of some nodes that are fit to lead, and have caught up.
func ready(nodes []uint64, loads Loads) []uint64 {
	return slices.DeleteFunc(fit(nodes, loads), func(id uint64) bool { return loads[id].CatchingUp })
}
