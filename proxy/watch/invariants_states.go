package watch

import (
	"slices"

	"github.com/hawser-kv/hawser/internal/invariants"
)

// verifiedWatchers is the largest number of watchers, and of streams, whose places are checked in each step.
const verifiedWatchers = 256

// verifyStates checks that each watcher is in the list that its state names and in no other, and that the census
// agrees with the states.
func (h *Hub) verifyStates() {
	if h.census.live > verifiedWatchers || len(h.streams.open) > verifiedWatchers {
		return
	}
	listed := make(map[*watcher]bool, h.census.live)
	verifyList := func(list []*watcher, states ...watcherState) {
		for _, w := range list {
			if !w.ended() && (listed[w] || !slices.Contains(states, w.state)) {
				invariants.Failf("states: watcher %d is %v, and in the list for %v (twice: %t)", w.id, w.state, states, listed[w])
			}
			listed[w] = true
		}
	}
	for _, g := range h.groups.all {
		verifyList(g.idle, stateIdle)
		verifyList(g.parked, stateParked, stateHeldBack)
	}
	verifyList(h.catchUp.queue, stateAwaitingRead)
	for _, x := range h.catchUp.retries.resting {
		verifyList([]*watcher{x.w}, stateResting)
	}
	var counted census
	for _, s := range h.streams.open { // in any order: all must pass
		verifyList(s.ready, stateReady, stateLagging)
		verifyList(s.waiting, stateAwaitingRoom)
		verifyList(s.starved, stateStarved)
		for _, w := range s.watchers {
			counted.add(w.state, 1)
			hasList := w.state != stateRiding && w.state != stateSuspended && w.state != stateFailed
			if listed[w] != hasList || (w.group == nil) != (w.state == stateSuspended) {
				invariants.Failf("states: watcher %d is %v (in a list: %t, in a group: %t)", w.id, w.state, listed[w], w.group != nil)
			}
		}
	}
	if counted != h.census {
		invariants.Failf("states: the census is %+v, and the watchers are %+v", h.census, counted)
	}
}
