package route

import (
	"math/rand/v2"
	"slices"
	"testing"
)

// mesh is a cluster whose nodes tick in a random order and whose probes take no time.
type mesh struct {
	rng    *rand.Rand
	tables map[uint64]*Table
	ids    []uint64
	cut    map[[2]uint64]bool
	// talks reports whether a node sends a peer something on each tick. probes counts those sent.
	talks  func(from, to uint64) bool
	probes int
}

func newMesh(seed uint64, nodes int) *mesh {
	m := &mesh{rng: rand.New(rand.NewPCG(seed, 0)), tables: map[uint64]*Table{}, cut: map[[2]uint64]bool{}}
	for id := range uint64(nodes) {
		m.ids = append(m.ids, id+1)
	}
	for _, id := range m.ids {
		m.tables[id] = &Table{Self: id}
		m.tables[id].SetPeers(slices.DeleteFunc(slices.Clone(m.ids), func(other uint64) bool { return other == id }))
	}
	m.rng.Shuffle(nodes, func(i, j int) { m.ids[i], m.ids[j] = m.ids[j], m.ids[i] })
	return m
}

func (m *mesh) linked(a, b uint64) bool {
	return a != b && !m.cut[[2]uint64{a, b}] && !m.cut[[2]uint64{b, a}]
}

// run ticks all nodes and returns the changes of routes.
func (m *mesh) run(ticks int) (changes []Change) {
	for range ticks {
		for _, a := range m.ids {
			for _, b := range m.ids {
				m.tables[a].Observe(b, m.activity(a, b))
			}
			changes = append(changes, m.tables[a].Tick()...)
			m.probe(a, m.tables[a].Probes())
		}
	}
	return changes
}

// activity is that of Raft: each node writes to a connection of its own, which carries nothing back.
func (m *mesh) activity(at, peer uint64) (a Activity) {
	if m.talks != nil && m.talks(peer, at) && !m.cut[[2]uint64{peer, at}] {
		a = a.Received(false)
	}
	if m.talks != nil && m.talks(at, peer) {
		a = a.Sent()
	}
	return a
}

func (m *mesh) probe(from uint64, peers []uint64) {
	for _, to := range peers {
		if m.probes++; m.linked(from, to) {
			reaches, next := m.tables[to].Asked(m.tables[from].Sought())
			m.tables[from].Answered(to, reaches)
			m.probe(to, next)
		}
	}
}

func (m *mesh) want(t *testing.T, from, to uint64, want Route) {
	t.Helper()
	if got := m.tables[from].Route(to); got != want {
		t.Fatalf("route from %d to %d is %+v, want %+v", from, to, got, want)
	}
}

func TestFlappingLinkStaysRelayed(t *testing.T) {
	m := newMesh(1, 3)
	m.cut[[2]uint64{1, 2}] = true
	m.run(TicksPerElection)
	for range 10 {
		clear(m.cut)
		changes := m.run(RecoveryTicks - 2*downTicks)
		m.cut[[2]uint64{1, 2}] = true
		if changes = append(changes, m.run(downTicks)...); len(changes) > 0 {
			t.Fatalf("changes %+v", changes)
		}
	}
	clear(m.cut)
	m.run(RecoveryTicks + 1)
	m.want(t, 1, 2, Route{Kind: Direct})
}

func TestStartAndDeathOfAPeerCauseNoRelay(t *testing.T) {
	for seed := range uint64(24) {
		m := newMesh(seed, 4)
		m.talks = everyone
		changes := m.run(5)
		for _, other := range m.ids {
			m.cut[[2]uint64{1, other}] = true
		}
		changes = append(changes, m.run(20)...)
		m.want(t, 2, 1, Route{})
		delete(m.cut, [2]uint64{1, 3}) // one peer connects a tick before the others
		changes = append(changes, m.run(1)...)
		clear(m.cut)
		changes = append(changes, m.run(5)...)
		if slices.ContainsFunc(changes, func(c Change) bool { return c.To.Kind == Relayed }) {
			t.Fatalf("seed %d: changes %+v", seed, changes)
		}
	}
}

func TestRemovedRelayIsDroppedAtOnce(t *testing.T) {
	m := newMesh(1, 3)
	m.cut[[2]uint64{1, 2}] = true
	m.run(TicksPerElection)
	m.tables[1].SetPeers([]uint64{2})
	m.run(1)
	m.want(t, 1, 2, Route{})
}

// converge cuts and heals links, and checks the routes when they have had some ticks.
func (m *mesh) converge(t *testing.T, seed uint64, ticks int) {
	for range 20 {
		a, b := m.ids[m.rng.IntN(len(m.ids))], m.ids[m.rng.IntN(len(m.ids))]
		m.cut[[2]uint64{a, b}] = m.rng.IntN(2) == 0
		if m.rng.IntN(2) == 0 {
			m.run(m.rng.IntN(downTicks))
			continue
		}
		m.run(ticks)
		for _, from := range m.ids {
			for _, to := range m.ids {
				relays := func(via uint64) bool { return via != 0 && m.linked(from, via) && m.linked(via, to) }
				r := m.tables[from].Route(to)
				works := r.Kind == Direct && m.linked(from, to) || relays(r.Via)
				if from != to && works != (m.linked(from, to) || slices.ContainsFunc(m.ids, relays)) {
					t.Fatalf("seed %d: route from %d to %d is %+v with cuts %v", seed, from, to, r, m.cut)
				}
			}
		}
	}
}
