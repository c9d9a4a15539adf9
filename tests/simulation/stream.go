package simulation

import "time"

// stream is a connection between two nodes, one for each pair. What one end sends
// arrives at the other in order, until the connection breaks: then what is under way is
// lost, both ends are told a while later, and connect again when they can.
type stream struct {
	w    *world
	ends [2]int
	up   bool
	// life counts the connections: what belongs to an earlier one is lost.
	life int
	// arrived is when the newest message to each end arrives.
	arrived [2]time.Duration
	// silentUntil is when messages pass again.
	silentUntil time.Duration
	// grants counts those that are under way.
	grants int
}

// streamKey is the pair of two nodes.
func streamKey(a, b int) [2]int { return [2]int{min(a, b), max(a, b)} }

// stream returns the stream between two nodes.
func (w *world) stream(a, b int) *stream { return w.streams[streamKey(a, b)] }

// openStreams makes the streams of all pairs and connects them.
func (w *world) openStreams() {
	w.streams = make(map[[2]int]*stream)
	for b := range w.nodes {
		for a := range b {
			w.newStream(a, b).connect()
		}
	}
}

// newStream makes the stream of a pair, which is not connected.
func (w *world) newStream(a, b int) *stream {
	s := &stream{w: w, ends: streamKey(a, b)}
	w.streams[s.ends] = s
	return s
}

// send has arrive called at the other end, if the connection holds until then.
func (s *stream) send(from int, arrive func()) { s.carry(from, false, arrive) }

// respond is send for a message that travels on a connection which its receiver has dialled.
func (s *stream) respond(from int, arrive func()) { s.carry(from, true, arrive) }

func (s *stream) carry(from int, response bool, arrive func()) {
	if !s.up {
		return
	}
	w, to := s.w, 0
	if s.ends[0] == from {
		to = 1
	}
	if w.net.relays != nil {
		s.sendRelayed(from, s.ends[to], response, arrive)
		return
	}
	if s.blocked() || w.rng.IntN(100_000) < w.net.opt.Broken {
		s.breakOff()
		return
	}
	s.arrived[to] = max(s.arrived[to], max(w.time.now, s.silentUntil)+w.net.delay()+w.slowLinks.delay(from, s.ends[to]))
	life := s.life
	w.arriveAt(s.ends[to], s.arrived[to], func() {
		if s.life != life {
			return
		}
		if s.blocked() {
			s.breakOff()
			return
		}
		w.stats.Spoken++
		arrive()
	})
}

// silence holds back what is sent for a while, and tells neither end. The connection may then break.
func (s *stream) silence(d time.Duration, breaks bool) {
	w, life := s.w, s.life
	w.stats.Sightings[silentStream]++
	s.silentUntil = max(s.silentUntil, w.time.now+d)
	w.troubledUntil = max(w.troubledUntil, s.silentUntil+breakNoticed+reconnectWithin)
	if breaks {
		w.time.after(d, func() {
			if s.life == life {
				s.breakOff()
			}
		})
	}
}

// blocked says that nothing passes one way or the other.
func (s *stream) blocked() bool {
	if r := s.w.net.relays; r != nil {
		return !r.passes(s.ends[0], s.ends[1]) || !r.passes(s.ends[1], s.ends[0])
	}
	return s.w.net.cut[s.ends] || s.w.net.cut[[2]int{s.ends[1], s.ends[0]}]
}

// breakOff ends the connection. The ends hear of it one after the other.
func (s *stream) breakOff() { s.breakWithin(breakNoticed) }

// breakWithin is breakOff, of which the ends hear within a time.
func (s *stream) breakWithin(noticed time.Duration) {
	if !s.up {
		return
	}
	s.up = false
	s.life++
	w := s.w
	w.stats.Broken++
	w.sightings.count(lostGrant, s.grants > 0)
	s.grants = 0
	told := 0
	for i, at := range s.ends {
		n, peer, life := w.at(at), s.ends[1-i], w.at(at).life
		w.arriveAt(at, w.time.now+w.noticeTime(noticed), func() {
			if n.life == life && !n.down {
				n.peers.lost(peer)
			}
			if told++; told == len(s.ends) {
				s.reconnectLater()
			}
		})
	}
}

const (
	// breakNoticed is within what time an end hears that a connection is broken.
	breakNoticed = time.Second
	// deathNoticed is the same for a process that was killed: its machine tells.
	deathNoticed = 5 * time.Millisecond
	// reconnectWithin is within what time it is tried to connect again.
	reconnectWithin = 500 * time.Millisecond
)

func (s *stream) reconnectLater() {
	s.w.time.after(s.w.noticeTime(reconnectWithin), func() {
		a, b := s.w.at(s.ends[0]), s.w.at(s.ends[1])
		if a.gone || b.gone {
			return
		}
		if a.up() && b.up() && !s.blocked() && a.meets(b) {
			s.connect()
			return
		}
		s.reconnectLater()
	})
}

// connect makes both ends know of the connection.
func (s *stream) connect() {
	s.up = true
	s.life++
	for i, at := range s.ends {
		s.w.at(at).peers.connected(s.ends[1-i])
	}
}

// noticeTime draws how long servers take to notice a break, or to connect again.
func (w *world) noticeTime(longest time.Duration) time.Duration {
	if w.playing {
		return w.faultTime(longest)
	}
	return w.upTo(longest)
}

// upTo draws a time below d.
func (w *world) upTo(d time.Duration) time.Duration { return time.Duration(w.rng.Int64N(int64(d))) }

// arriveAt calls f at the node at a time of the timeline, later if it is paused then.
func (w *world) arriveAt(node int, at time.Duration, f func()) {
	w.time.after(at-w.time.now, func() { w.whenUp(node, f) })
}

// whenUp calls f, or has it called when the node is not paused any more.
func (w *world) whenUp(node int, f func()) {
	if until := w.at(node).pausedUntil; until > w.time.now {
		w.arriveAt(node, until, f)
		return
	}
	f()
}
