package planner

import (
	"maps"
	"slices"
	"time"

	"github.com/hawser-kv/hawser/internal/capacity/load"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

const (
	// quietTime is how long the nodes must stay below a third of Config.BusyPercent before leaders
	// gather again. Leading everything at most doubles the CPU that a node needs.
	quietTime = 5 * time.Minute
	// The load that filled a link is forgotten after linkMemory, since something else may have filled it.
	// Each time that happens, the next memory lasts linkBackoff times as long, up to maxLinkMemory.
	linkMemory, maxLinkMemory = time.Hour, 30 * 24 * time.Hour
	linkBackoff               = 8
)

// gathering decides whether leaders belong on the sequencer's node, for the ranges that have a
// voter there. They then get revisions without a message, and their entries share frames and
// fsyncs. This pays while no node that leads is busy, and often beyond (spreadingPays).
type gathering struct {
	// home is the sequencer's node, or 0 if it is not known.
	home uint64
	// busy is set from an overload until quietTime after loadedAt.
	busy     bool
	loadedAt time.Time
	// spread is set while busy is, from when spreading the leaders pays.
	spread bool
	// linkLoad is the most write load that a node with a busy link has led, most recently at linkBusyAt.
	linkLoad   float64
	linkBusyAt time.Time
	// remembers replaces linkMemory unless it is 0.
	remembers time.Duration
	// fastOn, unless nil, are the nodes on which a range must vote to gather.
	fastOn []uint64
}

// ObserveSequencer takes the sequencer's node, and the highest utilization among the nodes that lead.
func (l *Leaders) ObserveSequencer(now time.Time, node uint64, percent int) {
	l.home = node
	if 3*percent >= l.cfg.BusyPercent {
		l.loadedAt = now
	}
	l.busy = percent >= l.cfg.BusyPercent || l.busy && now.Sub(l.loadedAt) < quietTime
}

// observeLinks keeps the leaders spread while their writes would fill one link again. A link's
// utilization cannot tell, because it has no queue until it is nearly full.
func (g *gathering) observeLinks(now time.Time, loads map[uint64]*placementpb.NodeLoad) {
	if memory := max(g.remembers, linkMemory); g.linkLoad > 0 && now.Sub(g.linkBusyAt) > memory {
		g.linkLoad, g.remembers = 0, min(linkBackoff*memory, maxLinkMemory)
	}
	total := 0.0
	for _, node := range slices.Sorted(maps.Keys(loads)) {
		led := 0.0
		for _, r := range loads[node].GetLeads() {
			led += float64(r.WriteLoad)
		}
		total += led
		if loads[node].GetUtilization().GetLink() >= load.Busy && led >= minHotLoad {
			g.linkLoad, g.linkBusyAt = max(g.linkLoad, led), now
		}
	}
	if g.linkLoad > 0 && total > g.linkLoad/2 {
		g.loadedAt = now
	}
}

// GatherOnlyFast limits gathering to the ranges that can be fast: those whose voters are the meta
// group's (R13). Any other saves no round trip on the sequencer's node. nil lifts the limit.
func (l *Leaders) GatherOnlyFast(metaVoters []uint64) { l.fastOn = metaVoters }

// gathers reports whether some leader belongs on the sequencer's node.
func (l *Leaders) gathers(led []share, replicas func(uint64) []*rangepb.Replica) bool {
	return !l.cfg.NoGathering && !l.spread && slices.Contains(l.nodes, l.home) && slices.ContainsFunc(led, func(s share) bool {
		return slices.ContainsFunc(s.ranges, func(id uint64) bool { return l.belongsAtHome(replicas(id)) })
	})
}

func (l *Leaders) belongsAtHome(voters []*rangepb.Replica) bool {
	outside := func(r *rangepb.Replica) bool { return !slices.Contains(l.fastOn, r.GetNodeId()) }
	if l.fastOn != nil && (len(voters) != len(l.fastOn) || slices.ContainsFunc(voters, outside)) {
		return false
	}
	return hasVoterOn(voters, l.home)
}

func (l *Leaders) nextToHome(led []share, replicas func(uint64) []*rangepb.Replica) (Move, bool) {
	for _, s := range led {
		for _, id := range s.ranges {
			if s.node != l.home && l.belongsAtHome(replicas(id)) && !l.stays(id) {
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
		if l.belongsAtHome(voters) || l.stays(id) {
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
