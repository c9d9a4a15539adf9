package simulation

import (
	"time"

	"github.com/hawser-kv/hawser/range/peernet/route"
)

// electionTimeout is that of simulated nodes.
const electionTimeout = 10 * tickInterval

// moveMessages is how many messages in a row it takes to move a stream to a relay, with TLS.
const moveMessages = 20

// relays stands in for range/peernet. Each node runs the product's route table on simulated probes.
// What it sends to a peer waits, in order, until its route to that peer works.
type relays struct {
	w     *world
	nodes []relayNode
}

type relayNode struct {
	table *route.Table
	life  int
	// By peer: what waits for a route, when the newest message is due, and when a move is complete.
	waiting    [][]func()
	due, moved []time.Duration
	// activity is that of the direct links since the last tick.
	activity []route.Activity
}

// useRelays makes cut links delay messages instead of losing them, and routes around them.
func (w *world) useRelays() {
	r := &relays{w: w, nodes: make([]relayNode, len(w.nodes))}
	w.net.relays = r
	for _, n := range w.nodes {
		r.reset(n)
		w.time.after(w.upTo(tickInterval).Truncate(time.Millisecond), func() { r.tick(n) })
	}
}

// reset gives a node the state with which its process starts.
func (r *relays) reset(n *simNode) {
	count := len(r.nodes)
	state := relayNode{
		table: &route.Table{Self: n.id()}, life: n.life, activity: make([]route.Activity, count),
		waiting: make([][]func(), count), due: make([]time.Duration, count), moved: make([]time.Duration, count),
	}
	var peers []uint64
	for _, other := range r.w.nodes {
		if other != n {
			peers = append(peers, other.id())
		}
	}
	state.table.SetPeers(peers)
	r.nodes[n.index] = state
}

func (r *relays) tick(n *simNode) {
	n.clock.after(electionTimeout/route.TicksPerElection, func() { r.tick(n) })
	state := &r.nodes[n.index]
	if state.life != n.life {
		r.reset(n)
	}
	if !n.up() {
		return
	}
	for peer, a := range state.activity {
		state.table.Observe(uint64(peer+1), a)
	}
	clear(state.activity)
	for _, c := range state.table.Tick() {
		if c.From.Via != c.To.Via {
			to, takes := int(c.Peer-1), moveMessages*r.w.net.delay()
			state.moved[to] = r.w.time.now + takes
			r.w.time.after(takes, func() {
				if via := r.via(n.index, to); via >= 0 && r.passes(n.index, to) {
					r.nodes[to].table.Tunnelled(n.id(), uint64(via+1))
				}
				r.drain(n.index, to)
			})
		}
	}
	for _, id := range state.table.Probes() {
		r.probe(n, r.w.member(id))
	}
	for _, other := range r.w.nodes {
		if other != n {
			r.drain(n.index, other.index)
		}
	}
}

// probe sends one probe. It and its answer count as traffic, with their sizes in range/peernet.
func (r *relays) probe(from, to *simNode) {
	w, table := r.w, r.nodes[from.index].table
	sought := table.Sought()
	w.net.traffic.add(from.index, to.index, 1+8*len(sought))
	w.time.after(w.net.delay(), func() {
		if !to.up() || !r.linked(from.index, to.index) {
			return
		}
		reaches, probeNow := r.nodes[to.index].table.Asked(sought)
		for _, id := range probeNow {
			r.probe(to, w.member(id))
		}
		w.net.traffic.add(from.index, to.index, 2+8*len(reaches))
		w.time.after(w.net.delay(), func() { table.Answered(to.id(), reaches) })
	})
}

// linked reports whether a TCP connection works, which needs both directions.
func (r *relays) linked(a, b int) bool {
	return !r.w.net.cut[[2]int{a, b}] && !r.w.net.cut[[2]int{b, a}]
}

// via returns the index of the relay between two nodes, or -1.
func (r *relays) via(from, to int) int {
	if r.w.opt.Plant == NoRelay {
		return -1
	}
	return int(r.nodes[from].table.Route(uint64(to+1)).Via) - 1
}

// passes reports whether a node's route to a peer works.
func (r *relays) passes(from, to int) bool {
	if via := r.via(from, to); via >= 0 {
		return r.w.time.now >= r.nodes[from].moved[to] && r.w.nodes[via].up() && r.linked(from, via) && r.linked(via, to)
	}
	return r.linked(from, to)
}

// send calls arrive once the message has crossed, after all earlier ones between these nodes. A
// response travels on a connection that its receiver has dialled.
func (r *relays) send(from, to int, response bool, arrive func()) {
	w, state := r.w, &r.nodes[from]
	delay := w.net.delay()
	if r.via(from, to) >= 0 {
		delay += w.net.delay()
	} else if !response {
		state.activity[to] = state.activity[to].Sent()
	}
	state.due[to] = max(state.due[to], w.time.now+delay)
	w.time.after(state.due[to]-w.time.now, func() {
		state.waiting[to] = append(state.waiting[to], func() {
			if heard := r.nodes[to].activity; r.via(from, to) < 0 {
				heard[from] = heard[from].Received(response)
			}
			arrive()
		})
		r.drain(from, to)
	})
}

func (r *relays) drain(from, to int) {
	waiting := &r.nodes[from].waiting[to]
	for len(*waiting) > 0 && r.passes(from, to) {
		arrive := (*waiting)[0]
		*waiting = (*waiting)[1:]
		arrive()
	}
}

// sendRelayed is send in a world with relays.
func (s *stream) sendRelayed(from, to int, response bool, arrive func()) {
	life := s.life
	s.w.net.relays.send(from, to, response, func() {
		s.w.whenUp(to, func() {
			if s.life == life {
				arrive()
			}
		})
	})
}
