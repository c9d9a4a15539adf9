package route

import (
	"slices"
	"testing"
)

// quietMesh returns a mesh of quiet tables that have found each other.
func quietMesh(seed uint64, nodes int) *mesh {
	m := newMesh(seed, nodes)
	m.run(TicksPerElection)
	m.probes = 0
	return m
}

func oneAndTwo(from, to uint64) bool { return from+to == 3 }
func everyone(_, _ uint64) bool      { return true }

func (m *mesh) isolate(node uint64) {
	for _, other := range m.ids {
		m.cut[[2]uint64{node, other}], m.cut[[2]uint64{other, node}] = true, true
	}
}

func TestProbesFollowTheTraffic(t *testing.T) {
	for _, nodes := range []int{3, 100} {
		m := quietMesh(1, nodes)
		if changes := m.run(60); m.probes > 0 || len(changes) > 0 {
			t.Errorf("%d idle nodes: %d probes, changes %+v", nodes, m.probes, changes)
		}
		m.talks = oneAndTwo
		if changes := m.run(60); m.probes != 2*60/(trustTicks+doubtTicks) || len(changes) > 0 {
			t.Errorf("two of %d nodes talk: %d probes, changes %+v", nodes, m.probes, changes)
		}
	}
}

func TestQuietTableRelaysWithinHalfAnElection(t *testing.T) {
	for seed := range uint64(24) {
		m := quietMesh(seed, 3+int(seed))
		m.talks = oneAndTwo
		m.run(int(seed))
		m.cut[[2]uint64{1, 2}], m.cut[[2]uint64{2, 1}] = true, true
		changes := m.run(TicksPerElection / 2)
		if len(changes) != 2 || changes[0].To.Kind != Relayed || changes[1].To.Kind != Relayed {
			t.Fatalf("seed %d: changes %+v", seed, changes)
		}
		if changes := m.run(2 * restTicks); len(changes) > 0 {
			t.Fatalf("seed %d: later changes %+v", seed, changes)
		}
		clear(m.cut)
		m.run(RecoveryTicks + 1)
		m.want(t, 1, 2, Route{Kind: Direct})
		m.talks = nil
		m.run(TicksPerElection)
		if m.probes = 0; len(m.run(restTicks)) > 0 || m.probes > 0 {
			t.Fatalf("seed %d: %d probes after the repair", seed, m.probes)
		}
	}
}

// Node 1 still hears node 2, which does not hear it.
func TestInboundBytesHideNoCut(t *testing.T) {
	for seed := range uint64(12) {
		m := quietMesh(seed, 3)
		m.talks = oneAndTwo
		m.run(int(seed))
		m.cut[[2]uint64{1, 2}] = true
		m.run(TicksPerElection - 1)
		m.want(t, 1, 2, Route{Relayed, 3})
	}
}

func TestTunnelIsAdopted(t *testing.T) {
	m := quietMesh(1, 9)
	m.cut[[2]uint64{1, 2}] = true
	m.tables[1].Tunnelled(2, 7)
	m.run(1)
	m.want(t, 1, 2, Route{Relayed, 7})
	if changes := m.run(restTicks); len(changes) > 0 {
		t.Errorf("changes %+v", changes)
	}
}

func TestDeadPeerGetsNoRelayAndCostsLittle(t *testing.T) {
	for seed := range uint64(12) {
		m := quietMesh(seed, 30)
		m.talks = func(from, to uint64) bool { return from == 1 || to == 1 }
		m.run(int(seed))
		m.isolate(1)
		if changes := m.run(restTicks); slices.ContainsFunc(changes, func(c Change) bool { return c.To.Kind == Relayed }) {
			t.Fatalf("seed %d: changes %+v", seed, changes)
		}
		m.want(t, 2, 1, Route{})
		m.ids, m.probes = slices.DeleteFunc(m.ids, func(id uint64) bool { return id == 1 }), 0
		// One probe per tick is for the dead peer, and is not sent for want of a connection.
		if m.run(restTicks); m.probes > 2*restTicks*len(m.ids) {
			t.Fatalf("seed %d: %d probes", seed, m.probes)
		}
	}
}

func TestSearchFindsTheOnlyRelay(t *testing.T) {
	const nodes = 18
	for relay := uint64(3); relay <= nodes; relay++ {
		m := quietMesh(relay, nodes)
		m.talks = func(from, to uint64) bool { return from == 1 && to == 2 }
		m.isolate(2)
		delete(m.cut, [2]uint64{2, relay})
		delete(m.cut, [2]uint64{relay, 2})
		m.run(downTicks + eagerTurns*searchTicks)
		m.want(t, 1, 2, Route{Relayed, relay})
	}
}

func TestFailedRelayIsReplaced(t *testing.T) {
	for seed := range uint64(12) {
		m := quietMesh(seed, 9)
		m.talks = oneAndTwo
		m.cut[[2]uint64{1, 2}] = true
		m.run(restTicks + int(seed))
		first := m.tables[1].Route(2).Via
		m.isolate(first)
		m.run(TicksPerElection - 2)
		if r := m.tables[1].Route(2); first == 0 || r.Kind != Relayed || r.Via == first {
			t.Fatalf("seed %d: route %+v after the failure of %d", seed, r, first)
		}
	}
}

func TestQuietRoutesConverge(t *testing.T) {
	for seed := range uint64(100) {
		m := quietMesh(seed, 3+int(seed%3))
		m.talks = everyone
		m.converge(t, seed, restTicks+TicksPerElection)
	}
}
