package route

import "slices"

const (
	// searchWidth peers at a time are asked for a relay, for searchTicks. That is enough for them to
	// probe the silent peer, and for an offer to be confirmed.
	searchWidth = 4
	searchTicks = confirmTicks + 3
	// A search begins with eagerTurns turns in a row. The peer is then probably dead, and a turn
	// begins only every restTicks.
	eagerTurns = 4
	restTicks  = 8 * searchTicks
	// MaxSought is the most peers that one probe asks about.
	MaxSought = 255
)

// search is the state of the search for relays. One search serves all silent peers.
type search struct {
	// ticks counts from when the last peer fell silent, and turns the groups of peers that were asked.
	ticks, turns int
	// sought is what the probes of this tick ask about.
	sought []uint64
}

// Probes returns the peers that are due a probe after the last Tick.
func (t *Table) Probes() (ids []uint64) {
	for _, p := range t.peers {
		if p.due {
			ids = append(ids, p.id)
		}
	}
	return ids
}

// Sought returns the peers that each probe asks about. The result is immutable.
func (t *Table) Sought() []uint64 { return t.search.sought }

// Asked takes a probe, and returns its answer. The driver must probe the peers in probeNow at once,
// so that the answer to the next probe can list them.
func (t *Table) Asked(sought []uint64) (reaches, probeNow []uint64) {
	for _, id := range sought {
		p := t.find(id)
		if p == nil {
			continue
		}
		if p.wanted == 0 {
			probeNow = append(probeNow, id)
		}
		if p.wanted = freshTicks; p.answered <= freshTicks {
			reaches = append(reaches, id)
		}
	}
	return reaches, probeNow
}

// plan decides whom this tick probes, and what about.
func (t *Table) plan() {
	var relayed, lacking []uint64
	for _, p := range t.peers {
		p.due = p.route.Kind != Direct || p.silent >= doubtTicks || p.wanted > 0
		p.wanted = max(p.wanted-1, 0)
	}
	for _, p := range t.peers {
		relay := t.find(p.route.Via)
		lacked := p.lacksRelay
		p.lacksRelay = !p.fresh() && (relay == nil || !relay.fresh() || p.withdrawn > 0)
		if p.lacksRelay && !lacked {
			t.search.ticks = 0
		}
		if relay != nil {
			relay.ask()
			relayed = append(relayed, p.id)
		} else if p.lacksRelay {
			lacking = append(lacking, p.id)
		}
	}
	if slices.ContainsFunc(t.peers, func(p *routedPeer) bool { return p.lacksRelay }) && t.askNextTurn() {
		relayed = append(relayed, lacking...)
	}
	t.search.sought = relayed[:min(len(relayed), MaxSought)]
}

// askNextTurn advances the search by a tick, and reports whether it asks any peer.
func (t *Table) askNextTurn() bool {
	s := &t.search
	ticks := s.ticks
	s.ticks++
	if ticks >= eagerTurns*searchTicks && ticks%restTicks >= searchTicks {
		return false
	}
	if ticks%searchTicks == 0 {
		s.turns++
	}
	candidates := slices.DeleteFunc(slices.Clone(t.peers), func(p *routedPeer) bool { return !p.fresh() })
	for i := range min(searchWidth, len(candidates)) {
		candidates[(t.Self+uint64(s.turns*searchWidth+i))%uint64(len(candidates))].ask()
	}
	return len(candidates) > 0
}

// ask has the peer probed, and expects an answer.
func (p *routedPeer) ask() { p.due, p.awaits = true, p.awaits.Sent() }
