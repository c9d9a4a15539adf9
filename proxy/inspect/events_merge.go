package inspect

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/proto/adminpb"
)

// sameEventWithin is how far apart two members may notice one event, if neither is late.
const sameEventWithin = 15 * time.Second

// mergeEvents joins the logs of the members into one of at most limit events, in which each event stands
// once, at the time when it was first noticed.
func mergeEvents(members []*adminpb.ServerSample, limit int) *adminpb.ListEventsResponse {
	resp := &adminpb.ListEventsResponse{}
	var sightings, down []*adminpb.ClusterEvent
	for _, m := range members {
		resp.Servers = append(resp.Servers, m.Server)
		sightings = append(sightings, seenBy(m.Server.GetId(), m.Events.GetEvents())...)
		down = append(down, seenBy(m.Server.GetId(), m.Events.GetDown())...)
	}
	resp.Events, resp.Down = newest(join(sightings), limit), downSince(down)
	return resp
}

// seenBy returns copies of a member's events with their observer, the oldest first.
func seenBy(member uint64, newestFirst []*adminpb.ClusterEvent) (sightings []*adminpb.ClusterEvent) {
	for _, e := range slices.Backward(newestFirst) {
		e = proto.CloneOf(e)
		e.Observers = []uint64{member}
		sightings = append(sightings, e)
	}
	return sightings
}

func byTime(a, b *adminpb.ClusterEvent) int { return cmp.Compare(a.UnixMs, b.UnixMs) }

// newest returns up to limit events, the newest first. Of two with one time, the later in events is the newer.
func newest(events []*adminpb.ClusterEvent, limit int) []*adminpb.ClusterEvent {
	slices.SortStableFunc(events, byTime)
	slices.Reverse(events)
	return events[:min(len(events), limit)]
}

// join adds each sighting to an equal event that another member has noticed before, if there is one.
func join(sightings []*adminpb.ClusterEvent) (events []*adminpb.ClusterEvent) {
	slices.SortStableFunc(sightings, byTime)
	equal := map[string][]*adminpb.ClusterEvent{}
	for _, s := range sightings {
		e := earlierSighting(equal[s.Message], s)
		if e == nil {
			equal[s.Message] = append(equal[s.Message], s)
			events = append(events, s)
			continue
		}
		e.Observers = append(e.Observers, s.Observers...)
		e.Late = e.Late && (s.Late || !nearby(e, s))
	}
	return events
}

func nearby(earlier, later *adminpb.ClusterEvent) bool {
	return later.UnixMs-earlier.UnixMs <= sameEventWithin.Milliseconds()
}

// earlierSighting returns the event that s repeats, or nil. equal are those with its message, the oldest first.
func earlierSighting(equal []*adminpb.ClusterEvent, s *adminpb.ClusterEvent) (found *adminpb.ClusterEvent) {
	if isAnnounced(s) { // All copies have one time.
		equal = slices.DeleteFunc(slices.Clone(equal), func(e *adminpb.ClusterEvent) bool { return e.UnixMs != s.UnixMs })
	}
	// The message of these kinds has a number that is used only once.
	anyTime := s.Late || s.Kind == election || s.Kind == split || s.Kind == merge
	for _, e := range slices.Backward(equal) {
		if slices.Contains(e.Observers, s.Observers[0]) {
			break
		}
		if nearby(e, s) || anyTime && found == nil {
			found = e
		}
	}
	return found
}

// downSince returns one event for each member that some other cannot reach. Its time is the last at
// which any of them saw it stop answering. If none did, it is when the first found it silent.
func downSince(sightings []*adminpb.ClusterEvent) (down []*adminpb.ClusterEvent) {
	slices.SortStableFunc(sightings, byTime)
	byNode := map[uint64]*adminpb.ClusterEvent{}
	for _, s := range sightings {
		e := byNode[s.NodeId]
		if e == nil {
			byNode[s.NodeId] = s
			continue
		}
		e.Observers = append(e.Observers, s.Observers...)
		if !s.Late {
			e.UnixMs, e.Late = s.UnixMs, false
		}
	}
	for _, id := range slices.Sorted(maps.Keys(byNode)) {
		down = append(down, byNode[id])
	}
	return down
}
