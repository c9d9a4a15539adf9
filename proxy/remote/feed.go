package remote

import (
	"slices"
	"time"

	"github.com/hawser-kv/hawser/internal/expbackoff"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// feed is that of one range. Guarded by Feeds.mu.
type feed struct {
	desc *rangepb.RangeDescriptor
	// widest covers every span that the range has had since it is followed: what a chunk
	// may speak of.
	widest rangepb.Span
	// node is the one that was asked, and declines counts those that have declined since the last chunk.
	node     uint64
	declines int
	// resting: node has declined, and a timer will ask the next one.
	resting bool
	// asks counts the calls of askLocked, so that a timer can tell that its rest is over.
	asks int
	// turn counts the moves to another node.
	turn int
	// stays counts the calls of Move that have left it on a busy stream since its last chunk.
	stays int
	// previous: the node was asked for previous versions.
	previous bool
	filter   filter
	// pending are the deletions whose events the history lacks.
	pending []mvcc.PendingSpan
}

// awaits reports whether a node was asked for the feed, and has not failed since.
func (x *feed) awaits(node uint64) bool { return x.node == node && !x.resting }

// sources returns the nodes other than self that have a replica.
func (x *feed) sources(self uint64) (nodes []uint64) {
	for _, r := range x.desc.Replicas {
		if node := r.GetNodeId(); node != self {
			nodes = append(nodes, node)
		}
	}
	return nodes
}

// first returns the index of the source that is asked first. It spreads both the feeds of one node and
// the followers of one range, and avoids a learner, which may have nothing yet.
func (x *feed) first(nodes []uint64, self uint64) int {
	i := int((x.desc.RangeId + self) % uint64(len(nodes)))
	if !x.desc.HasVoterOn(nodes[i]) {
		i = (i + 1) % len(nodes)
	}
	return i
}

// turnTo makes a node the one to ask, and reports whether it still has a replica.
func (x *feed) turnTo(node, self uint64) bool {
	nodes := x.sources(self)
	i := slices.Index(nodes, node)
	if i >= 0 {
		x.turn = i + len(nodes) - x.first(nodes, self)
	}
	return i >= 0
}

// feedStream is the FeedHandler of the stream from one node. Feeds.mu guards what changes.
type feedStream struct {
	f    *Feeds
	node uint64
	// wanted are the ranges to subscribe to, or to cancel, in order.
	wanted []uint64
	// kick is nil until the stream is opened.
	kick   func()
	inflow inflow
	// failures counts the node's streams that have ended since its last message.
	failures int
	// backingOff: the node's last stream has just ended, so this one is not opened yet.
	backingOff bool
}

// flushLocked has the stream send what is wanted, and opens it for that unless it is backing off.
func (s *feedStream) flushLocked() {
	if s.backingOff || len(s.wanted) == 0 {
		return
	}
	if s.kick == nil {
		s.kick = nothing
		if peer, err := s.f.r.contacts.get(s.node).peer(); err != nil {
			s.f.r.cfg.After(0, func() { s.Ended(err) })
		} else {
			s.kick = peer.Feeds(s)
		}
	}
	s.kick()
}

// Requests implements FeedHandler.
func (s *feedStream) Requests() []*rangepb.FeedsRequest {
	s.f.mu.Lock()
	wanted := s.wanted
	s.wanted = nil
	s.f.mu.Unlock()
	requests := make([]*rangepb.FeedsRequest, len(wanted))
	for i, id := range wanted {
		requests[i] = s.f.request(id, s.node)
	}
	return requests
}

// feedBackoff is the wait after so many failures in a row.
func feedBackoff(failures int) time.Duration {
	return expbackoff.Doubled(failures, 20*time.Millisecond, time.Second)
}
