package inspect

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// The code in events*.go keeps the last events of a cluster, such as elections, lost members and splits,
// for operators. Nothing else may depend on them.
//
// Each member writes down what it notices itself, and a reader merges the logs of all members. So
// events need no quorum and no cluster version, and they outlive any one member. Only starts and stops cost a message.
// proxy/inspect/DESIGN.md has the reasons.

// The kinds of events.
const (
	start      = "start"
	stop       = "stop"
	election   = "election"
	memberLost = "member-lost"
	memberBack = "member-back"
	membership = "membership"
	upgrade    = "upgrade"
	alarm      = "alarm"
	setting    = "setting"
	tenantMove = "tenant-move"
	split      = "split"
	merge      = "merge"
	move       = "move"
	rebalance  = "rebalance"
)

// EventKinds lists the kinds of events.
var EventKinds = []string{start, stop, election, memberLost, memberBack, membership, upgrade, alarm, setting, tenantMove, split, merge, move, rebalance}

const (
	// MaxListedEvents is the highest limit of a request.
	MaxListedEvents = 1000
	// keptPerKind bounds each kind by itself, so that a wave of splits pushes out no election.
	keptPerKind = 100
	// maxMessageBytes truncates a message, which may quote names of any length.
	maxMessageBytes = 400
)

// EventLogConfig connects a EventLog to its member. All of it is required, and no function may block.
type EventLogConfig struct {
	NodeID          uint64
	ElectionTimeout time.Duration
	// Replicas is the setting replicas while the list of members does not have it.
	Replicas uint32
	// Now is the member's own clock, and Date converts a reading of it to the cluster's date.
	Now  func() time.Time
	Date func(time.Time) time.Time
	// DB stores the log. Guard runs a write unless the engine has a fault.
	DB    *pebble.DB
	Guard func(write func() error) error
	// Members returns the members as this one knows them.
	Members func() *placementpb.NodeList
	// Sequencer returns the node and the term of the sequencer, or zeros unless one answers.
	Sequencer func() (node, term uint64)
	// Watched returns the members for which Unreachable may be asked.
	Watched func() []*placementpb.Node
	// Unreachable reports whether a member does not answer this one. It begins with false.
	Unreachable func(node uint64) bool
}

// EventLog is the events that one member has noticed. It is safe for concurrent use.
type EventLog struct {
	cfg EventLogConfig
	// unsaved wakes the task that stores the dirty kinds, and awaited ends its pause between two writes.
	unsaved, awaited background.Signal

	mu struct {
		sync.Mutex
		// events has those of each kind, the oldest first. They are immutable, and the lists are only appended to.
		// dirty has the lists that have changed since they were stored.
		events, dirty map[string][]*adminpb.ClusterEvent
		// saved is closed once what is dirty now has been stored.
		saved chan struct{}
		// polled is the time of the last poll, and inTouch that of the last which found this member
		// running and in contact with a sequencer. subscribed is that of the last first cut.
		polled, inTouch, subscribed time.Time
		watched                     map[uint64]*watchedMember
		known                       clusterState
		// sequencer is the node of the last one that has answered.
		sequencer uint64
	}
}

// OpenEventLog returns a member's log, with the events that it has stored.
func OpenEventLog(cfg EventLogConfig) *EventLog {
	l := &EventLog{cfg: cfg}
	l.mu.events = load(cfg.DB)
	l.mu.dirty = map[string][]*adminpb.ClusterEvent{}
	l.mu.saved = make(chan struct{})
	l.mu.known.moving = map[uint64]string{}
	return l
}

// Start starts the tasks that look for elections and lost members, and that store the log.
func (l *EventLog) Start(g *background.Group) {
	g.Go(func(t *background.Task) {
		for running := true; running; running = t.Sleep(t.OnGrid(l.pollInterval())) {
			l.poll()
		}
	})
	g.Go(func(t *background.Task) {
		for t.Wait(&l.unsaved, background.Forever) {
			l.Save()
			t.Wait(&l.awaited, saveInterval)
		}
	})
}

// List returns the member's part of an answer, for mergeEvents.
func (l *EventLog) List(r *adminpb.ListEventsRequest) *adminpb.ListEventsResponse {
	l.mu.Lock()
	defer l.mu.Unlock()
	resp := &adminpb.ListEventsResponse{}
	for _, kind := range EventKinds {
		if len(r.Kinds) == 0 || slices.Contains(r.Kinds, kind) {
			resp.Events = append(resp.Events, l.mu.events[kind]...)
		}
	}
	resp.Events = newest(resp.Events, int(r.Limit))
	for _, id := range slices.Sorted(maps.Keys(l.mu.watched)) {
		if down := l.mu.watched[id].down; down != nil {
			resp.Down = append(resp.Down, down)
		}
	}
	return resp
}

// event returns an event of this moment.
func (l *EventLog) event(kind string, node uint64, late bool, format string, args ...any) *adminpb.ClusterEvent {
	return &adminpb.ClusterEvent{UnixMs: l.cfg.Date(l.cfg.Now()).UnixMilli(), Late: late, Kind: kind, NodeId: node, Message: shortMessage(fmt.Sprintf(format, args...))}
}

func shortMessage(message string) string {
	if len(message) > maxMessageBytes {
		message = message[:maxMessageBytes] + "..."
	}
	return strings.ToValidUTF8(message, "?")
}

// add appends an event that a server has announced. The channel is closed once the event is on disk.
func (l *EventLog) add(e *adminpb.ClusterEvent) (saved <-chan struct{}) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.addLocked(&adminpb.ClusterEvent{UnixMs: e.UnixMs, Kind: e.Kind, NodeId: e.NodeId, Message: shortMessage(e.Message)})
	l.awaited.Notify()
	return l.mu.saved
}

// addLocked appends an event, and drops the oldest of its kind if there are too many.
func (l *EventLog) addLocked(e *adminpb.ClusterEvent) {
	events := l.mu.events[e.Kind]
	l.mu.events[e.Kind] = append(events[max(len(events)+1-keptPerKind, 0):], e)
	l.mu.dirty[e.Kind] = l.mu.events[e.Kind]
	l.unsaved.Notify()
}

// lastLocked returns the newest event of a kind that satisfies match, or nil.
func (l *EventLog) lastLocked(kind string, match func(*adminpb.ClusterEvent) bool) *adminpb.ClusterEvent {
	for _, e := range slices.Backward(l.mu.events[kind]) {
		if match(e) {
			return e
		}
	}
	return nil
}

// recent reports whether a time, which may be zero, lies less than an ordinary failover back. A member that
// has had no contact since then has just started, or was paused or cut off, so what it learns may be old.
func (l *EventLog) recent(t time.Time) bool {
	return !t.IsZero() && l.cfg.Now().Sub(t) <= 5*l.cfg.ElectionTimeout
}

// nameOf returns a member's name, or its id if it has none.
func nameOf(members *placementpb.NodeList, node uint64) string {
	return cmp.Or(members.Get(node).GetName(), fmt.Sprintf("%x", node))
}
