// Package route decides whether a node reaches each peer directly or through a third node.
//
// A Table is a deterministic state machine. Once per tick, its driver calls Tick and sends the
// Probes over the direct links. The receiver's table answers each (Asked), and the driver passes the
// answer to Answered. A probe needs both directions of a link, so a cut in either one is detected.
//
// A quiet table probes a peer only when what it has sent there is met with silence, or when another
// node asks about that peer. It asks for relays only while a link is silent.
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
	// doubtTicks of silence make a quiet table probe. Heartbeats come more often.
	doubtTicks = 2
	// trustTicks is how much longer the silence may last while the peer's own connections bring bytes.
	trustTicks = 4
	// lostTicks without an answer mean that the link has not only just failed.
	lostTicks = downTicks + confirmTicks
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
	// Self is this node's ID. It makes nodes ask different peers for a relay.
	Self uint64

	peers  []*routedPeer // by ID
	search search
}

type routedPeer struct {
	id      uint64
	route   Route
	reaches []uint64 // from its last answer
	// Consecutive ticks: waiting for any byte; with the link up; with the link in doubt and a relay
	// on offer; with the current relay off offer.
	silent, steady, offered, withdrawn int
	// Ticks: since its last answer; waiting for proof that it hears this node; for which it is
	// still probed on behalf of others.
	answered, unproven, wanted int
	// activity is that of the current tick, and awaits what earlier ones have left unanswered.
	activity, awaits Activity
	// tunnel is the relay through which it has connected during the current tick, or 0.
	tunnel uint64
	// due: this tick probes it. lacksRelay: it is silent, and has no relay that is known to work.
	due, lacksRelay bool
}

func (p *routedPeer) up() bool    { return p.silent < downTicks }
func (p *routedPeer) fresh() bool { return p.silent <= freshTicks }

func (p *routedPeer) relaysTo(id uint64) bool {
	return p != nil && p.up() && p.answered < downTicks && slices.Contains(p.reaches, id)
}

// SetPeers replaces the set of peers. New ones begin as Unreachable.
func (t *Table) SetPeers(ids []uint64) {
	peers := make([]*routedPeer, 0, len(ids))
	for _, id := range slices.Sorted(slices.Values(ids)) {
		peers = append(peers, cmp.Or(t.find(id), &routedPeer{id: id, silent: lostTicks, answered: downTicks}))
	}
	t.peers = peers
}

func (t *Table) find(id uint64) *routedPeer {
	if i, ok := slices.BinarySearchFunc(t.peers, id, func(p *routedPeer, id uint64) int { return cmp.Compare(p.id, id) }); ok {
		return t.peers[i]
	}
	return nil
}

// Answered records a peer's answer to a probe. The Table keeps reaches.
func (t *Table) Answered(id uint64, reaches []uint64) {
	if p := t.find(id); p != nil {
		p.silent, p.answered, p.unproven, p.awaits, p.reaches = 0, 0, 0, 0, reaches
	}
}

// Disconnected records that the connection for probes to a peer has ended.
func (t *Table) Disconnected(id uint64) {
	if p := t.find(id); p != nil {
		p.silent, p.answered, p.steady = lostTicks, downTicks, 0
	}
}

// Tunnelled records that a peer has connected through a relay. A quiet table may have sent it
// nothing lately, and takes the same route without waiting for silence.
func (t *Table) Tunnelled(id, via uint64) {
	if p := t.find(id); p != nil && p.route.Kind != Relayed && p.answered > freshTicks {
		p.silent, p.tunnel = max(p.silent, downTicks), via
	}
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
		if p.route.Kind == Direct && p.up() {
			p.listen()
		} else {
			p.silent = min(p.silent+1, lostTicks)
		}
		p.activity, p.answered = 0, min(p.answered+1, downTicks)
		p.steady = count(p.steady, p.up(), RecoveryTicks)
	}
	var changes []Change
	for _, p := range t.peers {
		if next := t.choose(p); next != p.route {
			changes = append(changes, Change{Peer: p.id, From: p.route, To: next})
			p.route, p.withdrawn = next, 0
		}
		p.tunnel = 0
	}
	t.plan()
	return changes
}

// choose returns the route to a peer from this tick on.
func (t *Table) choose(p *routedPeer) Route {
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
	switch tunnel := t.find(p.tunnel); {
	case p.up():
		return Route{Kind: Direct}
	case tunnel != nil && tunnel.up():
		return Route{Kind: Relayed, Via: tunnel.id}
	// A quiet table has asked only since the link fell silent, so no offer is older than that.
	case p.offered == confirmTicks, relay != 0 && p.silent < lostTicks:
		return Route{Kind: Relayed, Via: relay}
	}
	return Route{}
}

// relayTo returns a peer that reaches target, or 0. It prefers the longest-lived link.
func (t *Table) relayTo(target *routedPeer) uint64 {
	var best *routedPeer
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
