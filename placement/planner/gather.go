package planner

import (
	"slices"
	"time"

	"github.com/hawser-kv/hawser/proto/rangepb"
)

// quietTime is how long the sequencer's node must stay below a third of Config.BusyPercent before
// leaders return to it. Leading everything at most doubles its load.
const quietTime = 5 * time.Minute

// gathering decides whether leaders belong on the sequencer's node, for the ranges that have a
// voter there. They then get revisions without a message, and their entries share frames and
// fsyncs. This pays while that node has CPU to spare.
type gathering struct {
	// home is the sequencer's node, or 0 if it is not known.
	home uint64
	// busy is set from an overload until quietTime after loadedAt.
	busy     bool
	loadedAt time.Time
	// fastOn, unless nil, are the nodes on which a range must vote to gather.
	fastOn []uint64
	// many is set while there are enough leaders.
	many bool
}

// ObserveSequencer takes the sequencer's node, and the utilization of its CPU or busiest worker.
func (l *Leaders) ObserveSequencer(now time.Time, node uint64, percent int) {
	l.home = node
	if 3*percent >= l.cfg.BusyPercent {
		l.loadedAt = now
	}
	l.busy = percent >= l.cfg.BusyPercent || l.busy && now.Sub(l.loadedAt) < quietTime
}

// GatherOnlyFast limits gathering to the ranges that can be fast: those whose voters are the meta
// group's (R13). Any other saves no round trip on the sequencer's node. nil lifts the limit.
func (l *Leaders) GatherOnlyFast(metaVoters []uint64) { l.fastOn = metaVoters }

func (l *Leaders) gathers(led []share, replicas func(uint64) []*rangepb.Replica) bool {
	count := 0
	for _, s := range led {
		count += len(s.ranges)
	}
	l.many = count >= l.cfg.GatherRanges || l.many && 2*count >= l.cfg.GatherRanges
	return l.many && !l.busy && slices.Contains(l.nodes, l.home) && slices.ContainsFunc(led, func(s share) bool {
		return slices.ContainsFunc(s.ranges, func(id uint64) bool { return l.belongsAtHome(replicas(id)) })
	})
}

func (l *Leaders) belongsAtHome(voters []*rangepb.Replica) bool {
	outside := func(r *rangepb.Replica) bool { return !slices.Contains(l.fastOn, r.GetNodeId()) }
	if l.fastOn != nil && (len(voters) != len(l.fastOn) || slices.ContainsFunc(voters, outside)) {
		return false
	}
	return slices.ContainsFunc(voters, func(r *rangepb.Replica) bool { return r.GetNodeId() == l.home })
}

func (l *Leaders) nextToHome(led []share, replicas func(uint64) []*rangepb.Replica) (Move, bool) {
	for _, s := range led {
		for _, id := range s.ranges {
			if _, kept := l.kept[id]; !kept && s.node != l.home && l.belongsAtHome(replicas(id)) {
				return Move{RangeID: id, From: s.node, To: l.home}, true
			}
		}
	}
	return Move{}, false
}

// nextFromHome moves a leader that does not belong at home to the voter that leads the fewest.
func (l *Leaders) nextFromHome(led []share, replicas func(uint64) []*rangepb.Replica) (m Move, ok bool) {
	home := led[slices.Index(l.nodes, l.home)]
	for _, id := range home.ranges {
		voters := replicas(id)
		if _, kept := l.kept[id]; kept || l.belongsAtHome(voters) {
			continue
		}
		fewest := len(home.ranges) - 1
		for _, r := range voters {
			if i := slices.Index(l.nodes, r.GetNodeId()); i >= 0 && len(led[i].ranges) < fewest {
				m, ok, fewest = Move{RangeID: id, From: l.home, To: led[i].node}, true, len(led[i].ranges)
			}
		}
		if ok {
			break
		}
	}
	return m, ok
}

// withoutHome returns what is left to spread: the other nodes, with the ranges that cannot gather.
func (l *Leaders) withoutHome(led []share, replicas func(uint64) []*rangepb.Replica) (others []share) {
	for _, s := range led {
		if s.node != l.home {
			others = append(others, share{s.node, slices.DeleteFunc(s.ranges, func(id uint64) bool { return l.belongsAtHome(replicas(id)) })})
		}
	}
	return others
}
