package inspect

import (
	"slices"
	"time"

	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// settlePolls is how many polls it may take to find that a newly watched member does not answer.
const settlePolls = 6

// watchedMember is another member as this one sees it.
type watchedMember struct {
	// polls counts those since the watch began or this member was paused, up to settlePolls.
	polls int
	// lost is what the log last said of it.
	lost bool
	// down says since when it does not answer, and is nil if it does.
	down *adminpb.ClusterEvent
}

func (l *EventLog) pollInterval() time.Duration { return l.cfg.ElectionTimeout / 2 }

// poll looks for a new sequencer, and for members that have stopped or begun to answer.
func (l *EventLog) poll() {
	sequencer, term := l.cfg.Sequencer()
	members := l.cfg.Members()
	watched := slices.DeleteFunc(slices.Clone(l.cfg.Watched()), func(m *placementpb.Node) bool { return m.NodeId == l.cfg.NodeID || !m.Started() })
	unreachable := make(map[uint64]bool, len(watched))
	for _, m := range watched {
		unreachable[m.NodeId] = l.cfg.Unreachable(m.NodeId)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	now := l.cfg.Now()
	paused := !l.mu.polled.IsZero() && now.Sub(l.mu.polled) > settlePolls*l.pollInterval()
	l.mu.polled = now
	if paused { // What this member believes is as old as the pause.
		for _, w := range l.mu.watched { // in any order
			w.polls = 0
		}
		return
	}
	// A sequencer's answers show that its node is up. So the member that replaces it knows when it was lost.
	if sequencer != 0 {
		l.mu.sequencer = sequencer
	}
	last := members.Get(l.mu.sequencer)
	if _, isWatched := unreachable[l.mu.sequencer]; last != nil && !isWatched && last.NodeId != l.cfg.NodeID {
		watched = append(watched, last)
	}
	l.noteMembersLocked(watched, unreachable)
	if sequencer != 0 {
		l.noteSequencerLocked(members, sequencer, term)
		l.mu.inTouch = now
	}
}

// noteSequencerLocked logs an election, unless the log has it.
func (l *EventLog) noteSequencerLocked(members *placementpb.NodeList, node, term uint64) {
	if members.Get(node).GetName() == "" { // A cluster of one is about to learn it.
		return
	}
	late := node != l.cfg.NodeID && !l.recent(l.mu.inTouch)
	e := l.event(election, node, late, "%s was elected to run the sequencer, in term %d.", nameOf(members, node), term)
	if last := l.lastLocked(election, func(*adminpb.ClusterEvent) bool { return true }); last.GetMessage() != e.Message {
		l.addLocked(e)
	}
}

// noteMembersLocked updates some members, and forgets all others.
func (l *EventLog) noteMembersLocked(members []*placementpb.Node, unreachable map[uint64]bool) {
	watched := make(map[uint64]*watchedMember, len(unreachable))
	list := &placementpb.NodeList{Nodes: members}
	for _, m := range members {
		w, silent := l.mu.watched[m.NodeId], unreachable[m.NodeId]
		if w == nil {
			w = &watchedMember{lost: l.loggedAsLostLocked(m.NodeId)}
		}
		watched[m.NodeId] = w
		late := w.polls < settlePolls
		w.polls = min(w.polls+1, settlePolls)
		switch {
		case silent && w.down == nil:
			w.down = l.event(memberLost, m.NodeId, late, "%s stopped answering.", nameOf(list, m.NodeId))
			if !w.lost {
				l.addLocked(w.down)
			}
			w.lost = true
		case !silent && w.lost && (w.down != nil || !late):
			// Without down, it has come back while this member was not watching.
			l.addLocked(l.event(memberBack, m.NodeId, late || w.down == nil, "%s answers again.", nameOf(list, m.NodeId)))
			w.lost, w.down = false, nil
		}
	}
	l.mu.watched = watched
}

// loggedAsLostLocked reports whether the last that the log says of a member is that it was lost.
func (l *EventLog) loggedAsLostLocked(node uint64) bool {
	concerns := func(e *adminpb.ClusterEvent) bool { return e.NodeId == node }
	return l.lastLocked(memberLost, concerns).GetUnixMs() > l.lastLocked(memberBack, concerns).GetUnixMs()
}
