// Package route decides whether a node reaches each peer directly or through a third node.
//
// A Table is a deterministic state machine. Once per tick, its driver calls Tick and sends a probe
// to every peer over the direct link. A peer answers with its own Reachable list, which the driver
// passes to Answered. A probe needs both directions of a link, so a cut in either one is detected.
package route

import (
	"cmp"
	"slices"
)

// TicksPerElection is the least number of ticks in an election timeout.
const TicksPerElection = 10

const (
	// freshTicks is how long after its last answer a peer is reported to others as reachable. It is
	// below downTicks, so that a dead peer has left all reports when a relay is looked for.
	freshTicks = 2
	// downTicks without an answer mark a link as down: half an election timeout.
	downTicks = 5
	// confirmTicks is how long a relay must be on offer before it is used, and off offer before it
	// is dropped. Peers notice a start or a stop at slightly different times.
	confirmTicks = downTicks - freshTicks
	// RecoveryTicks is how long a direct link must stay up before it replaces a working relay.
	RecoveryTicks = 3 * TicksPerElection
)

// Kind says how a peer is reached.
type Kind uint8

// The kinds of routes.
const (
	// Unreachable peers answer no probes, and no relay is known. Drivers keep trying the direct link.
	Unreachable Kind = iota
	Direct
	Relayed
)

// Route is the way to a peer.
type Route struct {
	Kind Kind
	// Via is the relay of a Relayed route, otherwise 0.
	Via uint64
}

// Change reports a peer's new route.
type Change struct {
	Peer     uint64
	From, To Route
}

// Table holds the routes of one node. The zero value has no peers.
type Table struct {
	peers []*peer // by ID
}

type peer struct {
	id      uint64
	route   Route
	reaches []uint64 // from its last answer
	// Consecutive ticks: without an answer; with the link up; with the link in doubt and a relay
	// on offer; with the current relay off offer.
	silent, steady, offered, withdrawn int
}

func (p *peer) up() bool    { return p.silent < downTicks }
func (p *peer) fresh() bool { return p.silent <= freshTicks }

func (p *peer) relaysTo(id uint64) bool { return p != nil && p.up() && slices.Contains(p.reaches, id) }

// SetPeers replaces the set of peers. New ones begin as Unreachable.
func (t *Table) SetPeers(ids []uint64) {
	peers := make([]*peer, 0, len(ids))
	for _, id := range slices.Sorted(slices.Values(ids)) {
		peers = append(peers, cmp.Or(t.find(id), &peer{id: id, silent: downTicks}))
	}
	t.peers = peers
}

func (t *Table) find(id uint64) *peer {
	if i, ok := slices.BinarySearchFunc(t.peers, id, func(p *peer, id uint64) int { return cmp.Compare(p.id, id) }); ok {
		return t.peers[i]
	}
	return nil
}

// Answered records a peer's answer to a probe. The Table keeps reaches.
func (t *Table) Answered(id uint64, reaches []uint64) {
	if p := t.find(id); p != nil {
		p.silent, p.reaches = 0, reaches
	}
}

// Disconnected records that the connection for probes to a peer has ended.
func (t *Table) Disconnected(id uint64) {
	if p := t.find(id); p != nil {
		p.silent, p.steady = downTicks, 0
	}
}

// Reachable returns the answer to a probe: the peers that this node reaches directly. Relayed peers
// are left out, so a route has at most one relay.
func (t *Table) Reachable() []uint64 {
	var ids []uint64
	for _, p := range t.peers {
		if p.fresh() {
			ids = append(ids, p.id)
		}
	}
	return ids
}

// Route returns the route to a peer.
func (t *Table) Route(id uint64) Route {
	if p := t.find(id); p != nil {
		return p.route
	}
	return Route{}
}

// Tick advances time and returns the routes that changed.
func (t *Table) Tick() []Change {
	for _, p := range t.peers {
		p.silent = min(p.silent+1, downTicks)
		p.steady = count(p.steady, p.up(), RecoveryTicks)
	}
	var changes []Change
	for _, p := range t.peers {
		if next := t.choose(p); next != p.route {
			changes = append(changes, Change{Peer: p.id, From: p.route, To: next})
			p.route, p.withdrawn = next, 0
		}
	}
	return changes
}

func (t *Table) choose(p *peer) Route {
	var relay uint64
	if !p.fresh() {
		relay = t.relayTo(p)
	}
	p.offered = count(p.offered, relay != 0, confirmTicks)
	if p.route.Kind == Relayed {
		current := t.find(p.route.Via)
		p.withdrawn = count(p.withdrawn, !current.relaysTo(p.id), confirmTicks)
		if current != nil && current.up() && p.withdrawn < confirmTicks && p.steady < RecoveryTicks {
			return p.route
		}
	}
	switch {
	case p.up():
		return Route{Kind: Direct}
	case p.offered == confirmTicks:
		return Route{Kind: Relayed, Via: relay}
	}
	return Route{}
}

// relayTo returns a peer that reaches target, or 0. It prefers the longest-lived link.
func (t *Table) relayTo(target *peer) uint64 {
	var best *peer
	for _, p := range t.peers {
		if p != target && p.relaysTo(target.id) && (best == nil || p.steady > best.steady) {
			best = p
		}
	}
	if best == nil {
		return 0
	}
	return best.id
}

// count advances a counter of consecutive ticks on which a condition holds.
func count(n int, holds bool, limit int) int {
	if !holds {
		return 0
	}
	return min(n+1, limit)
}
