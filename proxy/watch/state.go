package watch

import (
	"fmt"
	"slices"
)

// watcherState says where a watcher waits, and for what. A watcher is in one place at a time.
type watcherState uint8

const (
	// stateNew: it is being created, and has no place yet.
	stateNew watcherState = iota
	// stateIdle: it has had the whole tail, and waits in group.idle for an event.
	stateIdle
	// stateReady: its next events are in the tail, and it waits in Stream.ready for the sender.
	stateReady
	// stateLagging is stateReady for a watcher that has read history, or has not kept up, since it was last idle.
	stateLagging
	// stateAwaitingRoom: it needs history, and waits in Stream.waiting while its stream is full.
	stateAwaitingRoom
	// stateStarved: its next revision exceeds its stream's ration, and it waits in Stream.starved.
	stateStarved
	// stateSuspended: its stream has stopped. It is in no group until the stream takes again.
	stateSuspended
	// stateAwaitingRead: it needs history, and waits in catchUp.queue for a reader.
	stateAwaitingRead
	// stateRiding: a Task reads history for it.
	stateRiding
	// stateResting: its reads have failed, and it pauses in retries.resting.
	stateResting
	// stateParked: it needs history that is not complete yet, and waits in group.parked for the frontier.
	stateParked
	// stateHeldBack: it waits in group.parked until history has the events of a span deletion.
	stateHeldBack
	// stateFailed: a read has ended after its stream failed. It only waits to be closed.
	stateFailed
	// stateEnded: it is cancelled or closed. The lists of streams and of catchUp drop it when they come to it.
	stateEnded

	numStates
)

// transitions lists the states that may follow each state. DESIGN.md gives the causes.
var transitions = [numStates][]watcherState{
	stateNew:          {stateIdle, stateReady, stateAwaitingRoom, stateAwaitingRead},
	stateIdle:         {stateReady, stateAwaitingRoom, stateAwaitingRead, stateSuspended, stateEnded},
	stateReady:        {stateIdle, stateLagging, stateAwaitingRoom, stateAwaitingRead, stateEnded},
	stateLagging:      {stateIdle, stateLagging, stateAwaitingRoom, stateAwaitingRead, stateStarved, stateSuspended, stateEnded},
	stateAwaitingRoom: {stateIdle, stateLagging, stateAwaitingRoom, stateAwaitingRead, stateSuspended, stateEnded},
	stateStarved:      {stateIdle, stateLagging, stateAwaitingRoom, stateAwaitingRead, stateEnded},
	stateSuspended:    {stateIdle, stateLagging, stateAwaitingRoom, stateAwaitingRead, stateEnded},
	stateAwaitingRead: {stateIdle, stateLagging, stateAwaitingRoom, stateRiding, stateParked, stateHeldBack, stateEnded},
	stateRiding:       {stateIdle, stateLagging, stateAwaitingRoom, stateAwaitingRead, stateStarved, stateResting, stateFailed, stateEnded},
	stateResting:      {stateIdle, stateLagging, stateAwaitingRoom, stateAwaitingRead, stateEnded},
	stateParked:       {stateAwaitingRead, stateEnded},
	stateHeldBack:     {stateAwaitingRead, stateEnded},
	stateFailed:       {stateEnded},
	stateEnded:        {},
}

var stateNames = [numStates]string{
	stateNew: "new", stateIdle: "idle", stateReady: "ready", stateLagging: "lagging",
	stateAwaitingRoom: "awaiting room", stateStarved: "starved", stateSuspended: "suspended",
	stateAwaitingRead: "awaiting a read", stateRiding: "riding", stateResting: "resting",
	stateParked: "parked", stateHeldBack: "held back", stateFailed: "failed", stateEnded: "ended",
}

func (s watcherState) String() string { return stateNames[s] }

// live reports whether a watcher in this state counts as one of the hub's.
func (s watcherState) live() bool { return s != stateNew && s != stateEnded }

// behind reports whether a watcher in this state counts as slow.
func (s watcherState) behind() bool { return s.live() && s != stateIdle && s != stateReady }

// become is the only way to change a watcher's state. The caller puts the watcher into the list that the state names.
// An illegal transition panics, because a watcher in two places, or in none, would repeat or miss events.
func (w *watcher) become(next watcherState) {
	if !slices.Contains(transitions[w.state], next) {
		panic(fmt.Sprintf("watch: watcher %d of [%q, %q) is %v, and cannot become %v", w.id, w.start, w.end, w.state, next))
	}
	census := &w.stream.hub.census
	census.add(w.state, -1)
	census.add(next, 1)
	w.state = next
}

// census counts the watchers of a hub by their states. Hub.mu guards it, and only watcher.become changes it.
type census struct {
	live, behind, heldBack int
}

// add counts n more watchers in a state.
func (c *census) add(s watcherState, n int) {
	if s.live() {
		c.live += n
	}
	if s.behind() {
		c.behind += n
	}
	if s == stateHeldBack {
		c.heldBack += n
	}
}
