package peernet

import (
	"context"
	"net"
	"time"

	"github.com/hawser-kv/hawser/internal/background"
)

const (
	// ackTicks is how soon each end wants an acknowledgement. It comes before the route table would
	// ask for proof, and so replaces a probe and its answer.
	ackTicks = 4
	// stallTicks of silence raise the alarm, just before an election timeout has passed.
	stallTicks = 9
	// maxDoublings bounds the patience with a session that new carriers do not help.
	maxDoublings = 5
)

// watchdog finds a session's carrier that has stalled: this end waits for an acknowledgement, and
// nothing arrives. Probes cannot show that, because they have another connection, and neither can
// TCP, which a middlebox may keep acknowledging.
type watchdog struct {
	// ackDelay is the length of ackTicks. It is immutable.
	ackDelay time.Duration
	// alarm is signalled, repeatedly, while the carrier is stalled.
	alarm chan struct{}

	// The rest belongs to tick. At the last alarm, suspect was the carrier and backlog the session's
	// end. doublings counts the carriers that were replaced without that backlog being acknowledged.
	suspect   *carrier
	backlog   uint64
	doublings int
}

// watchSession returns one end of a session with a node, and has it ticked until it ends. It returns nil if the
// ID is taken. The caller calls acknowledge after the handshake, so that the notice precedes all data.
func (n *Network) watchSession(conn net.Conn, id sessionID, node uint64, dialler bool) *session {
	s := newSession(conn, n.cfg.Meter)
	s.node, s.dialler = node, dialler
	if n.cfg.NodeID != 0 { // A standalone proxy has no link to measure.
		s.marks.peer = node
	}
	if node == 0 && !dialler {
		s.remote = ProxyAddr{s.remote}
	}
	s.acks.grid = n.cfg.Grid
	s.watchdog.ackDelay, s.watchdog.alarm = ackTicks*n.tick, make(chan struct{}, 1)
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.sessions[id] != nil {
		return nil
	}
	n.sessions[id] = s
	context.AfterFunc(s.ctx, func() {
		n.mu.Lock()
		defer n.mu.Unlock()
		delete(n.sessions, id)
	})
	return s
}

// session returns the open session with an ID, or nil.
func (n *Network) session(id sessionID) *session {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.sessions[id]
}

// tick advances the watchdog of s. It does not block, and calls must not overlap.
func (w *watchdog) tick(s *session) {
	c, acked := s.current(), s.acked.Load()
	if acked >= w.backlog {
		w.suspect, w.doublings = nil, 0
	} else if w.suspect != nil && w.suspect != c {
		w.suspect, w.doublings = nil, min(w.doublings+1, maxDoublings)
	}
	if acked >= s.awaited.Load() {
		c.silentTicks.Store(0)
		return
	}
	if c.silentTicks.Add(1)%(stallTicks<<w.doublings) == 0 {
		w.suspect, w.backlog = c, s.end.Load()
		background.Wake(w.alarm)
	}
}

// recall takes the other end's word that c has stalled.
func (w *watchdog) recall(c *carrier) {
	c.recalled.Store(true)
	background.Wake(w.alarm)
}

// stalled reports whether the cause of an alarm still holds for c.
func (w *watchdog) stalled(c *carrier) bool {
	return c.recalled.Load() || c.silentTicks.Load() >= stallTicks
}
